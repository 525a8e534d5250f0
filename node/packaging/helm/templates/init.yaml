{{- if .Values.init.enabled -}}
{{- $steps := list (dict "name" "init" "args" (list "init" "--if-new" "--timeout=2m")) -}}
{{- if .Values.backup.enabled -}}
{{- $add := list "user" "add" "backup" "--role=backup" "--cert-name=backup" "--no-password" "--if-not-exists" "--timeout=2m" -}}
{{- $steps = append $steps (dict "name" "add-backup-user" "args" $add) -}}
{{- end -}}
{{- $pod := include "flotilla.jobPod" (dict "root" . "component" "init" "steps" $steps "certificate" "admin") -}}
# This Job is not a hook, because `helm install --wait` runs hooks only when the pods are ready, and they need the Job
# for that. A Job cannot be changed, so its name depends on its contents.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "flotilla.name" . }}-init-{{ sha256sum $pod | trunc 8 }}
  {{- include "flotilla.metadata" (list . "init") | nindent 2 }}
spec:
  # The nodes may wait a long time for machines and volumes.
  backoffLimit: 20
  template: {{- $pod | nindent 4 }}
{{- end }}
