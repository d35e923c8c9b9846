# Apply this CronJob in several clusters. Each hour, only one of them sends the report.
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
              # Use your own image, which must contain `polylock` and `send-report`.
              image: example/report
              command: [polylock, run, hourly-report, --schedule, "0 * * * *", --time-zone, UTC, --timeout, 50m, --, send-report]
              env:
                - name: POLYLOCK_URL
                  valueFrom: { secretKeyRef: { name: polylock, key: url } }
---
# One of these three replicas runs the scheduler, and the others wait to take over.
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
# These two replicas share a crontab. If both were down, each job makes up its most recent missed run.
# Create the ConfigMap with: kubectl create configmap crontab --from-file=crontab=jobs.crontab
# After you change it, run: kubectl rollout restart deployment/cron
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
      # Keep this longer than --drain, so that a rollout lets a job finish.
      terminationGracePeriodSeconds: 600
      containers:
        - name: cron
          # Use your own image, which must contain `polylock`, the programs of the jobs, and the package tzdata.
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
