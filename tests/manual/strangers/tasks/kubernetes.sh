# The Python client's own end-to-end tests: pods, exec, port-forward, watch, informer, jobs, create_from_yaml, metrics.
set -euo pipefail
cd "$TOOLS"/python/lib/python3*/site-packages
exec "$TOOLS/python/bin/python" -m pytest -q -p no:cacheprovider --timeout 120 kubernetes/e2e_test
