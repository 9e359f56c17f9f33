# Autoscaling of the PartiCluster orders on the CPU of its container app, which needs a CPU request.
# Leave `replicas` out of the PartiCluster's manifest. docs/run/autoscaling.md has the steps.
#
# That page also shows how to scale on parti_load, for handlers that wait for limited slots. The
# custom metrics API must then serve the gauge. The rule for prometheus-adapter is:
#   - seriesQuery: parti_load
#     resources: {overrides: {namespace: {resource: namespace}, pod: {resource: pod}}}
#     metricsQuery: avg by (<<.GroupBy>>) (avg_over_time(<<.Series>>{<<.LabelMatchers>>}[1m]))
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: orders
spec:
  scaleTargetRef: {apiVersion: parti.dev/v1alpha1, kind: PartiCluster, name: orders}
  minReplicas: 3
  maxReplicas: 20
  metrics:
    - type: ContainerResource
      containerResource:
        name: cpu
        container: app
        target: {type: Utilization, averageUtilization: 70}
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 60  # ignore the CPU that a pod needs to start
      policies: [{type: Percent, value: 50, periodSeconds: 60}]
