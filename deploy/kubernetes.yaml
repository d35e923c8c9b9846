# A job that runs in several clusters, and once an hour in all of them together.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: hourly-report
spec:
  schedule: "0 * * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: report
              # An image of yours that contains `polylock` and `send-report`.
              image: example/report
              command: [polylock, run, hourly-report, --schedule, "0 * * * *", --time-zone, UTC, --timeout, 50m, --, send-report]
              env:
                - name: POLYLOCK_URL
                  valueFrom: { secretKeyRef: { name: polylock, key: url } }
---
# Three replicas. One of them runs the scheduler, and the others wait to take over.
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
      containers:
        - name: scheduler
          image: example/scheduler
          command: [polylock, run, scheduler, --ttl, 10s, --, scheduler]
          env:
            - name: POLYLOCK_URL
              valueFrom: { secretKeyRef: { name: polylock, key: url } }
---
# A crontab without CronJobs. One of the replicas runs each job, and a time that both have missed is caught up.
# kubectl create configmap crontab --from-file=crontab=jobs.crontab; after a change: kubectl rollout restart deployment/cron
apiVersion: apps/v1
kind: Deployment
metadata:
  name: cron
spec:
  replicas: 2
  selector: { matchLabels: { app: cron } }
  template:
    metadata: { labels: { app: cron } }
    spec:
      # Longer than --drain, so that a rollout lets a job finish.
      terminationGracePeriodSeconds: 600
      containers:
        - name: cron
          # An image of yours that contains `polylock`, the programs of the jobs, and the package tzdata.
          image: example/jobs
          # With --attempts 1, a job that fails is repeated only if its own line allows more attempts.
          command: [polylock, cron, /etc/app/crontab, --attempts, "1", --drain, 9m, --listen, "0.0.0.0:9746"]
          ports: [{ name: metrics, containerPort: 9746 }]
          livenessProbe: { httpGet: { path: /healthz, port: metrics }, timeoutSeconds: 10 }
          env:
            - name: POLYLOCK_URL
              valueFrom: { secretKeyRef: { name: polylock, key: url } }
          volumeMounts: [{ name: crontab, mountPath: /etc/app }]
      volumes: [{ name: crontab, configMap: { name: crontab } }]
