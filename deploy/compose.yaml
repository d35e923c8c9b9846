# Two workers, of which one works at a time. Stop one, and the other one goes on: docker compose stop worker-1
services:
  redis:
    image: redis:7
    # With these settings, a lock survives a restart of Redis.
    command: redis-server --appendonly yes --appendfsync always --maxmemory-policy noeviction
    volumes: [redis:/data]

  worker-1: &worker
    # An image of yours that contains `polylock` and `worker`.
    image: example/worker
    environment:
      POLYLOCK_URL: redis://redis
    command: polylock run worker --ttl 10s -- worker
    restart: always
    depends_on: [redis]

  worker-2: *worker

  # A crontab. One of the replicas runs each job. A job that fails is repeated only if its own line allows more attempts.
  cron:
    # An image of yours that contains `polylock`, the programs of the jobs, and the package tzdata.
    image: example/jobs
    environment:
      POLYLOCK_URL: redis://redis
    volumes: ["./jobs.crontab:/etc/app/crontab:ro"]
    command: polylock cron /etc/app/crontab --attempts 1 --drain 9m
    # Longer than --drain, so that a job that runs is finished.
    stop_grace_period: 10m
    deploy: { replicas: 2 }
    restart: always
    depends_on: [redis]

volumes:
  redis:
