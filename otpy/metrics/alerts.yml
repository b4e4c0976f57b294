# Alert rules for Prometheus: name this file under `rule_files`. If one Prometheus watches several
# clusters, add the label that tells them apart beside `election`.
groups:
  - name: otpy
    rules:
      - alert: OtpyNobodyLeads
        # An election that was there within the last 15 minutes, and has no leader now. It also
        # fires when the only node that had candidates is gone.
        expr: |
          count by (election) (max_over_time(otpy_leader{election!="other"}[15m]))
          unless (sum by (election) (otpy_leader{election!="other"}) > 0)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Nobody leads {{ $labels.election }}"
          description: "`otpy names` shows its candidates, and which nodes do not see each other."
      - alert: OtpyTwoLead
        # Both sides of a network split have a leader, unless the election has a quorum or a store.
        expr: sum by (election) (otpy_leader{election!="other"}) > 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} processes lead {{ $labels.election }}"
          description: "`otpy names` shows who they are, and which nodes do not see each other."
      - alert: OtpyOrphanRuns
        # Only one process leads, but the code of an earlier leader has not stopped.
        expr: otpy_problem_seconds{kind="orphan_running",level="error"}
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.subject }} still runs after its term"
          description: "`otpy ls` shows its stack. Restart {{ $labels.instance }} to stop it."
      - alert: OtpyProblemLasts
        # The problem's own age takes the place of `for`, so a missed scrape does not start it anew.
        expr: otpy_problem_seconds{level="warning",kind!="cron_ledger"} > 60
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.subject }} has the problem {{ $labels.kind }}"
          description: "`otpy ls` and the log of {{ $labels.instance }} show the present cause."
      - alert: OtpyProblemLasts
        # A short outage of cron's ledger is only a warning in the log, but no job runs during it.
        expr: (otpy_problem_seconds{level="error"} or otpy_problem_seconds{kind="cron_ledger"}) > 60
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.subject }} has the problem {{ $labels.kind }}"
          description: "`otpy ls` and the log of {{ $labels.instance }} show the present cause."
      - alert: OtpyTaskOverdue
        # A backlog is not an error. Exclude the functions whose tasks may wait, such as a newsletter.
        expr: otpy_task_overdue_seconds > 300
        labels:
          severity: warning
        annotations:
          summary: "A task {{ $labels.function }} has waited for room for over five minutes"
          description: "`otpy tasks` shows the backlog. If your database has connections to spare, raise `concurrency` or `max_running_tasks`, or add a node."
