{{- $relays := .Values.relays | default dict }}
{{- if or $relays.replicas $relays.upstream }}
{{- $secret := required "relays.tokenSecret is required: the name of a Secret with the key relay.token" $relays.tokenSecret }}
{{- /* A relay's pod has its own token, and never the operator's. */}}
{{- $pod := dict "Values" (merge (dict "tokenSecret" $secret) .Values) "tokenKey" "relay.token" "Release" .Release "Chart" .Chart "Template" .Template }}
{{- $name := printf "%s-relay" (include "pennon.name" .) }}
{{- $labels := dict "app.kubernetes.io/name" "pennon-relay" "app.kubernetes.io/instance" (include "pennon.name" .) }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  selector: {{ toJson $labels }}
  # A receipt must reach the relay that has the client's stream.
  sessionAffinity: ClientIP
  ports:
    - {name: api, port: 7400, targetPort: api, appProtocol: https}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  maxUnavailable: 1
  # A relay that is not ready gets no traffic, so it need not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{ toJson $labels }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  replicas: {{ $relays.replicas | default 2 }}
  serviceName: {{ $name }}
  podManagementPolicy: Parallel
  minReadySeconds: 15
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ merge (dict) $labels (.Values.podLabels | default dict) | toJson }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "pennon.pod" $pod | nindent 6 }}
        {{- with include "pennon.sharedVolumes" . }}{{ trim . | nindent 8 }}{{ end }}
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {{ toJson $labels }} }}
      containers:
        - name: pennon
          {{- include "pennon.container" . | nindent 10 }}
            - {name: data, mountPath: /var/lib/pennon}
            {{- with include "pennon.sharedMounts" . }}{{ trim . | nindent 12 }}{{ end }}
          command: [pennon, relay]
          args:
            - {{ printf "--url=%s" ($relays.upstream | default (include "pennon.seeds" (list . "https://%s:7400"))) | quote }}
            - --token-file=/etc/pennon/token/relay.token
            - --ca-file=/etc/pennon/tls/ca.crt
            - --name=$(POD_NAME)
            - --data=/var/lib/pennon/data
            - --listen={{ ternary "[::]" "0.0.0.0" (eq (toString .Values.ipFamily) "IPv6") }}:7400
            - --tls-cert=/etc/pennon/tls/tls.crt
            - --tls-key=/etc/pennon/tls/tls.key
            - --log-format=json
            {{- if .Values.workloadsConfigMap }}
            - --workloads-file=/etc/pennon/workloads/workloads.toml
            {{- end }}
            {{- if .Values.outboundCaSecret }}
            - --outbound-ca-file=/etc/pennon/outbound-ca/ca.crt
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- include "pennon.serverEnv" . | trim | nindent 12 }}
          ports:
            - {name: api, containerPort: 7400}
          readinessProbe:
            httpGet: {scheme: HTTPS, port: api, path: "/readyz?for=ofrep"}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 2
          livenessProbe:
            httpGet: {scheme: HTTPS, port: api, path: /livez}
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{ toJson .Values.resources }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: 1Gi
{{- end }}
