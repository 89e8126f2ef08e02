{{- if not (.Values.relays).upstream }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "pennon.name" . }}
  labels: {{- include "pennon.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "pennon.labels" . | nindent 6 }}
      app.kubernetes.io/component: voter
{{- end }}
