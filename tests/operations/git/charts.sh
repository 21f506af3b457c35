# shellcheck shell=bash
# An image with the real Helm, and a chart that uses `lookup`. For the cases of this suite and of `upgrade`.

# helm_image TAG FOLDER: prints the image `helm:TAG`, with the Helm in that folder.
# shellcheck disable=SC2154 # machines.sh sets them.
helm_image() {
  cp -a "$files/busybox" "$files/$1"
  cp "$2/helm" "$files/$1/bin/"
  "$tools/image-of" "$files/$1" "helm:$1"
}

# chart FOLDER PASSWORD: a chart with a Secret, and a pod that has its checksum. PASSWORD is a template that sets $password.
chart() {
  mkdir -p "$1/templates"
  echo "{apiVersion: v2, name: ${1##*/}, version: 1.0.0}" >"$1/Chart.yaml"
  echo 'user: first' >"$1/values.yaml"
  { echo "$2" && cat; } >"$1/templates/secret.yaml" <<'END'
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
stringData:
  user: {{ .Values.user }}
  password: {{ $password }}
{{- if .Values.worker }}
  url: postgres://app:{{ $password }}@db/app
{{- end }}
END
  cat >"$1/templates/pod.yaml" <<'END'
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}
spec:
  selector:
    matchLabels: &labels
      app: {{ .Release.Name }}
  template:
    metadata:
      labels: *labels
      annotations:
        checksum: {{ include (print .Template.BasePath "/secret.yaml") . | sha256sum | quote }}
    spec:
      containers:
      - {name: main, image: "busybox:1.36", command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]}
END
}

# shellcheck disable=SC2016,SC2034 # They are templates, for the cases.
DRAWS='{{- $password := printf "x%s" (randAlphaNum 16) }}' LOOKS_UP="$DRAWS"'
{{- with lookup "v1" "Secret" .Release.Namespace .Release.Name }}{{ $password = b64dec .data.password }}{{ end }}'

# key SECRET KEY
key() { query "/api/v1/namespaces/default/secrets/$1" ".data.$2 // empty | @base64d"; }
