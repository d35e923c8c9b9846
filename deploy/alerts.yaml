# Alert rules for Prometheus. Add this file to `rule_files`.
groups:
  # These rules need the metrics from `polylock jobs --prometheus` or `polylock cron --listen`.
  # If several machines export the metrics, `by (name)` merges their alerts into one.
  - name: polylock-jobs
    rules:
      - alert: PolylockJobLate
        expr: time() - max by (name) (polylock_job_next_timestamp_seconds) > 15 * 60
        labels:
          severity: warning
        annotations:
          summary: "The job {{ $labels.name }} should have started {{ $value | humanizeDuration }} ago."
      - alert: PolylockJobFailed
        expr: max by (name) (polylock_job_last_run_success + polylock_job_paused) == 0
        # A retry may still succeed.
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The last run of {{ $labels.name }} has failed or lost its lock. `polylock jobs` tells why."
  # This rule needs the metrics of your Rust or Python application; see docs/monitoring.md.
  - name: polylock-locks
    rules:
      - alert: PolylockLocksLost
        expr: sum by (job, lock) (increase(polylock_lost_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has lost locks of {{ $labels.lock }}. Its log has the reason."
