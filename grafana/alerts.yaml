# One rule for Prometheus, which covers Kagero's whole list of problems. `kagero status` names them.
groups:
- name: kagero
  rules:
  - alert: KageroHasProblems
    # Only the leader has the metric. Without one, nothing is known.
    expr: sum by (severity) (kagero_problems) > 0 or absent(kagero_problems)
    for: 2m
    annotations:
      summary: The cluster has problems, or no leader. Run `kagero status`.
