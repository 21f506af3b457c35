# OpenTofu with HashiCorp's provider: create, find nothing to do, change, delete.
set -euxo pipefail
scratch="$(mktemp -d)"
trap 'rm -rf "$scratch"' EXIT
cp files/terraform/main.tf "$scratch/"
export KUBE_CONFIG_PATH="$KUBECONFIG" TF_CLI_CONFIG_FILE="$scratch/tofu.rc" TF_IN_AUTOMATION=1
cat >"$TF_CLI_CONFIG_FILE" <<EOF
provider_installation {
  filesystem_mirror { path = "$TOOLS/programs/plugins" }
}
EOF
# kubernetes_manifest wants the definition of a custom kind before it plans.
kubectl apply -f files/greetings.yaml
kubectl wait --for condition=established crd/greetings.strangers.test
cd "$scratch"
tofu init -no-color
tofu apply -no-color -auto-approve
tofu plan -no-color -detailed-exitcode # fails if anything is to do again
kubectl -n terraform-task get greeting hello -o yaml | grep 'text: Hello'
tofu apply -no-color -auto-approve -var replicas=2
[[ "$(kubectl -n terraform-task get deployment web -o 'jsonpath={.status.readyReplicas}')" == 2 ]]
tofu destroy -no-color -auto-approve
if kubectl get namespace terraform-task; then exit 1; fi
