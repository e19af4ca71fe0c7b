# Workers that KEDA scales with the number of thunks that requesters wait for. Each start of a pod uses the ticket once.
# This command creates the ticket, and replaces it before it expires or is used up; running pods are not affected:
#   kubectl create secret generic mesh --from-literal=ticket="$(mesh invite --role worker --uses 4096 --expires 365d)" \
#     --dry-run=client --output=yaml | kubectl apply -f -
# The pods meet the standard `restricted`, so they get work only from members with `mesh join --min-isolation mapped`.
# Where `baseline` is enough, this securityContext isolates thunks, and serves all members:
# {allowPrivilegeEscalation: false, capabilities: {add: [SYS_CHROOT]}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mesh-worker
spec:
  selector:
    matchLabels: {app: mesh-worker}
  template:
    metadata:
      labels: {app: mesh-worker}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      # The architecture of the image.
      nodeSelector: {kubernetes.io/os: linux, kubernetes.io/arch: amd64}
      containers:
        - name: worker
          image: registry.example.org/mesh:latest
          # A container that exceeds its memory loses all processes, so both thunks together must stay below the limit.
          args: [join, --ephemeral, --slots=2, --memory=1792M, --grace=25s, --max-lifetime=12h]
          env:
            - name: MESH_TICKET
              valueFrom:
                secretKeyRef: {name: mesh, key: ticket}
          resources:
            requests: {cpu: "2", memory: 4Gi}
            limits: {cpu: "2", memory: 4Gi, ephemeral-storage: 20Gi}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            runAsNonRoot: true
            runAsUser: 1000
            readOnlyRootFilesystem: true
            seccompProfile: {type: RuntimeDefault}
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      volumes: [{name: tmp, emptyDir: {}}]
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: mesh-worker
spec:
  scaleTargetRef: {name: mesh-worker}
  minReplicaCount: 0
  maxReplicaCount: 50
  pollingInterval: 5
  cooldownPeriod: 60
  triggers:
    - type: prometheus
      metadata:
        serverAddress: http://prometheus.monitoring:9090
        query: sum(mesh_thunks_wanted)
        threshold: "8"
