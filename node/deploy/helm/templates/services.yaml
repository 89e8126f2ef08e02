{{- if not (.Values.relays).upstream }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "pennon.name" . }}
  labels: {{- include "pennon.labels" . | nindent 4 }}
  {{- with (.Values.service).annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- with (.Values.service).type }}
  type: {{ . }}
  {{- end }}
  selector: {{- include "pennon.labels" . | nindent 4 }}
  ports:
    - {name: api, port: 7400, targetPort: api, appProtocol: https}
---
# Gives each pod a DNS name, also before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "pennon.name" . }}-nodes
  labels: {{- include "pennon.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "pennon.labels" . | nindent 4 }}
  ports:
    - {name: api, port: 7400, targetPort: api}
    - {name: peer, port: 7500, targetPort: peer}
{{- end }}
