{{- /* The roles that answer others: their port, and how their settings begin. */}}
{{- $ports := dict "keys" 7443 "projector" 7444 "web" 8443 "api" 8444 }}
{{- $prefixes := dict "keys" "keys" "projector" "audit" "web" "web" "api" "api" }}

{{- range $role, $own := .Values.roles }}
{{- $v := mergeOverwrite (deepCopy $.Values.defaults) $own }}
{{- $database := and (eq $role "keys") $own.databaseSecret }}
{{- if and $database (not (hasKey $own "replicas")) }}
  {{- $_ := set $v "replicas" 2 }}
{{- end }}
{{- if $v.replicas }}
{{- $name := printf "%s-%s" $.Release.Name $role }}
{{- if gt (len $name) 52 }}
  {{- fail (printf "`%s` is too long for Kubernetes; use a shorter name for the release" $name) }}
{{- end }}
{{- $labels := dict "app.kubernetes.io/name" "sluicegate" "app.kubernetes.io/instance" $.Release.Name "app.kubernetes.io/component" $role | toJson }}
{{- $port := get $ports $role }}
{{- $tls := get (dict "web" $v.tlsSecret "api" ($v.tlsSecret | default (print $name "-tls"))) $role }}

{{- $settings := dict "config" "/etc/sluicegate/enrolment.yaml" "run_dir" "/data/run" "metrics_host" "0.0.0.0" "metrics_port" 9400 }}
{{- range $server := list "keys" "projector" }}
  {{- if and (hasKey $.Values.roles $server) (dig $server "replicas" $.Values.defaults.replicas $.Values.roles) }}
    {{- $_ := set $settings (print (get $prefixes $server) "_url") (printf "https://%s-%s:%d" $.Release.Name $server (get $ports $server)) }}
  {{- end }}
{{- end }}
{{- with get $prefixes $role }}
  {{- $_ := merge $settings (dict (print . "_host") "0.0.0.0" (print . "_port") $port) }}
{{- end }}
{{- $archive := and (eq $role "projector") $v.archiveClaim }}
{{- if $archive }}
  {{- $_ := set $settings "archive_dir" "/archive" }}
{{- end }}
{{- if $tls }}
  {{- $_ := merge $settings (dict (print $role "_tls_cert") "/etc/tls/tls.crt" (print $role "_tls_key") "/etc/tls/tls.key") }}
{{- end }}
---
# A StatefulSet, because a pod's name is its name in Kafka: it must stay, and never exist twice.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $v.replicas }}
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {{ toJson $v.podAnnotations }}
    spec:
      # Else a Service `sluicegate-keys` would set SLUICEGATE_KEYS_PORT to `tcp://...`.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # The process is then not number 1, which ignores signals and inherits orphans.
      shareProcessNamespace: true
      serviceAccountName: {{ $v.serviceAccountName | default "default" | quote }}
      imagePullSecrets: {{ toJson $.Values.imagePullSecrets }}
      nodeSelector: {{ toJson $v.nodeSelector }}
      tolerations: {{ toJson $v.tolerations }}
      terminationGracePeriodSeconds: {{ $v.terminationGracePeriodSeconds }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ $labels }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Else each start would open the key store to the group, and the key service would refuse it.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: {{ $role }}
          image: {{ $v.image | default $.Values.image | quote }}
          command: {{ $v.command | default (list "sluicegate" "run" $role "--instance" "$(POD_NAME)") | toJson }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            {{- range $setting, $value := mergeOverwrite $settings $v.settings }}
            - {name: SLUICEGATE_{{ upper $setting }}, value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}}
            {{- end }}
            {{- with $database }}
            - {name: SLUICEGATE_KEYS_DSN, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: uri}}}
            {{- end }}
            {{- range $v.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: metrics, containerPort: 9400}
            {{- with $port }}
            - {name: main, containerPort: {{ . }}}
            {{- end }}
          startupProbe: {httpGet: {path: /live, port: metrics}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 60}
          livenessProbe: {httpGet: {path: /live, port: metrics}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /ready, port: metrics}, periodSeconds: 5, timeoutSeconds: 5}
          {{- if and $port (gt (int $v.replicas) 1) }}
          # New calls arrive until every node knows that the pod goes.
          lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
          {{- end }}
          resources: {{ toJson $v.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: enrolment, mountPath: /etc/sluicegate, readOnly: true}
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            {{- if $archive }}
            - {name: archive, mountPath: /archive}
            {{- end }}
            {{- if $tls }}
            - {name: tls, mountPath: /etc/tls, readOnly: true}
            {{- end }}
      volumes:
        - {name: enrolment, secret: {secretName: {{ $v.secret | default $name | quote }}, defaultMode: 0440}}
        - {name: tmp, emptyDir: {}}
        {{- with $archive }}
        - {name: archive, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- with $tls }}
        - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
        {{- end }}
  {{- if not $v.storage }}
        - {name: data, emptyDir: {}}
  {{- else }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $v.storage }}}}
        {{- with $v.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
  {{- end }}

{{- if $port }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
  annotations: {{ toJson $v.serviceAnnotations }}
spec:
  type: {{ $v.serviceType }}
  selector: {{ $labels }}
  ports:
    - {name: main, port: {{ $port }}, targetPort: main}
{{- end }}

{{- if gt (int $v.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{ $labels }}
{{- end }}
{{- end }}
{{- end }}
