{{- if .Values.backup.claim }}
{{- /* A Job from this template restores from a bucket, since the archiver's pod has no place for the data that it replaces. */}}
{{- $readsBucket := and (.Values.archive).url (not (.Values.archive).claim) }}
{{- $account := and $readsBucket (.Values.archive).serviceAccount }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "redoubt.name" . }}-backup
  {{- include "redoubt.metadata" . | nindent 2 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: {{ int .Values.backup.deadlineSeconds }}
      template:
        metadata:
          {{- include "redoubt.jobMetadata" . | nindent 10 }}
        spec:
          {{- include "redoubt.jobPod" . | nindent 10 }}
          {{- with $account }}
          serviceAccountName: {{ quote . }}
          {{- end }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "redoubt.container" . | nindent 14 }}
              command: [redoubtctl, --probe-timeout=5s]
              args: [backup, /backups/{{ include "redoubt.name" . }}, --keep={{ .Values.backup.keep }}, --max-age={{ .Values.backup.maxAge }}]
              workingDir: /backups
              resources: {{ toJson .Values.resources.jobs }}
              volumeMounts:
                - {name: files, mountPath: /etc/redoubt}
                - {name: backups, mountPath: /backups}
                - {name: tmp, mountPath: /tmp}
                {{- if $readsBucket }}
                - {name: secret, mountPath: /etc/redoubt-archive}
                {{- end }}
                {{- if $account }}
                - {name: token, mountPath: /etc/redoubt-token}
                {{- end }}
          volumes:
            {{- if $account }}
            {{- include "redoubt.storeToken" . | nindent 12 }}
            {{- end }}
            {{- include "redoubt.files" . | nindent 12 }}
            - {name: tmp, emptyDir: {}}
            - {name: backups, persistentVolumeClaim: {claimName: {{ quote .Values.backup.claim }}}}
            {{- if $readsBucket }}
            - {name: secret, secret: {secretName: {{ quote .Values.archive.existingSecret }}, defaultMode: 288}}
            {{- end }}
{{- end }}
