# Workers that KEDA scales with the number of thunks that requesters wait for. Each start of a pod uses the ticket once:
#   kubectl create secret generic mesh --from-literal=ticket="$(mesh invite --role worker --uses 1000)"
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
      containers:
        - name: worker
          image: registry.example.org/mesh:latest
          args: [join, --ephemeral, --slots=2, --grace=25s, --max-lifetime=12h]
          env:
            - name: MESH_TICKET
              valueFrom:
                secretKeyRef: {name: mesh, key: ticket}
          resources:
            requests: {cpu: "2"}
            limits: {memory: 4Gi, ephemeral-storage: 20Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              # CRI-O does not grant it by default.
              add: [SYS_CHROOT]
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
