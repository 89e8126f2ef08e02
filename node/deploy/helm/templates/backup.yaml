{{- if not (.Values.relays).upstream }}
{{- if .Values.backup.claimName }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "pennon.name" . }}-backup
  labels: {{- include "pennon.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A stuck job would block all later ones.
      activeDeadlineSeconds: 1800
      template:
        metadata: {{- include "pennon.jobMetadata" (list . "backup") | nindent 10 }}
        spec:
          restartPolicy: Never
          {{- include "pennon.pod" . | nindent 10 }}
            - name: backups
              persistentVolumeClaim: {claimName: {{ quote .Values.backup.claimName }}}
          containers:
            - name: backup
              {{- include "pennon.container" . | nindent 14 }}
                - {name: backups, mountPath: /backups}
              workingDir: /backups
              command: [pennon, backup, {{ printf "%s.backup" (include "pennon.name" .) | quote }}, --timeout=10m, --keep={{ int .Values.backup.keep }}]
              env:
                {{- include "pennon.clientEnv" . | nindent 16 }}
              # Verification loads the whole configuration, as a node does.
              resources: {{ toJson .Values.resources }}
{{- end }}
{{- end }}
