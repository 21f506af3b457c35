# The tests of the crates `kube`, `kube-client` and `kube-runtime` that need a cluster, and files/kube/task.rs.
set -euo pipefail
failed=0
for program in $(<"$TOOLS/kube/programs"); do
  # README.md says why one is skipped.
  "$program" --ignored --skip fetch_fails || failed=1
done
exit "$failed"
