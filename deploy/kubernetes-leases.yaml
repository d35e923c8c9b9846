# These three replicas use a Kubernetes Lease instead of a lock server. One of them runs the scheduler, and
# `kubectl get lease scheduler` shows which.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: scheduler
spec:
  replicas: 3
  selector: { matchLabels: { app: scheduler } }
  template:
    metadata: { labels: { app: scheduler } }
    spec:
      serviceAccountName: polylock
      containers:
        - name: scheduler
          # Use your own image, which must contain `polylock` and `scheduler`.
          image: example/scheduler
          command: [polylock, run, scheduler, --ttl, 15s, --, scheduler]
          env:
            - name: POLYLOCK_URL
              value: "kubernetes:"
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: polylock
---
# If you remove `watch`, waiting replicas poll instead. You need `list` only to list all locks.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: polylock
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, patch, watch, list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: polylock
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: polylock }
subjects:
  - { kind: ServiceAccount, name: polylock }
