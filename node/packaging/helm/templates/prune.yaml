{{- if and .Values.backup.enabled .Values.backup.pruneSchedule -}}
{{- /* A damaged backup makes `verify` exit with 71 until that backup is pruned, so this code must not prevent the pruning. */ -}}
{{- $script := printf `flotilla backup verify "$@"; code=$?; case $code in 0 | 71) flotilla backup prune --keep=%s "$@" || exit ;; esac; exit $code` .Values.backup.keep -}}
{{- $steps := list (dict "name" "prune" "script" $script "args" list) -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "flotilla.name" . }}-prune
  {{- include "flotilla.metadata" (list . "prune") | nindent 2 }}
spec:
  schedule: {{ quote .Values.backup.pruneSchedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: {{ include "flotilla.deadline" . }}
      template:
        {{- include "flotilla.jobPod" (dict "root" . "component" "prune" "steps" $steps "certificate" "backup" "repository" true) | nindent 8 }}
{{- end }}
