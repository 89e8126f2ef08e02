{{- if not (.Values.relays).upstream }}
{{- if not (regexMatch "^(([5-9]|[1-9][0-9]+)s|[1-9][0-9]*[mh])$" .Values.removeAfter) }}
{{- fail (printf "removeAfter must be a duration of at least 5s, such as 30s, 10m or 2h, not %q" .Values.removeAfter) }}
{{- end }}
{{- /* A job for each hook, because the script must know which one it is. */}}
{{- range $name, $hooks := dict "init-voters" "post-install" "set-voters" "pre-upgrade" "reset-voters" "pre-rollback" }}
{{- with $ }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "pennon.name" . }}-{{ $name }}
  labels: {{- include "pennon.labels" . | nindent 4 }}
  annotations:
    # Before the StatefulSet changes, so that pods lose their votes before they stop.
    helm.sh/hook: {{ $hooks }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  # The script has its own deadline, which keeps the pod and its log. This one covers a pod that cannot start.
  activeDeadlineSeconds: {{ add .Values.hookDeadlineSeconds 50 }}
  template:
    metadata: {{- include "pennon.jobMetadata" (list . "hook") | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- /* Argo CD runs pre-upgrade before the sync that creates the Secrets. After an installation, the job waits for them. */}}
      {{- include "pennon.pod" (set (omit .) "optionalSecrets" (ne $hooks "post-install")) | nindent 6 }}
      containers:
        - name: set-voters
          {{- include "pennon.container" . | nindent 10 }}
          command: [bash, -c, {{ .Files.Get "files/set-voters.sh" | toJson }}]
          env:
            {{- include "pennon.clientEnv" . | nindent 12 }}
            - {name: HOOK, value: {{ $hooks }}}
            - {name: ALLOW_DEGRADED, value: {{ .Values.allowDegradedUpgrade | default false | quote }}}
            - {name: STATEFULSET, value: {{ include "pennon.name" . | quote }}}
            - {name: VOTERS, value: {{ quote .Values.voters }}}
            - {name: REMOVE_AFTER, value: {{ quote .Values.removeAfter }}}
            - {name: DEADLINE_SECONDS, value: {{ int .Values.hookDeadlineSeconds | quote }}}
          resources: {{ include "pennon.hookResources" . }}
{{- end }}
{{- end }}
{{- end }}
