# Autoscaling of the PartiCluster orders on the mean of parti_load. With `placement.loadBy: time`
# that is the number of running handlers in a pod. Never scale on the maximum: no new pod relieves a
# hot key.
#
# The custom metrics API must serve the gauge. The rule for prometheus-adapter is:
#   - seriesQuery: parti_load
#     resources: {overrides: {namespace: {resource: namespace}, pod: {resource: pod}}}
#     metricsQuery: sum by (<<.GroupBy>>) (avg_over_time(<<.Series>>{<<.LabelMatchers>>}[1m]))
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: orders
spec:
  scaleTargetRef: {apiVersion: parti.dev/v1alpha1, kind: PartiCluster, name: orders}
  minReplicas: 3
  maxReplicas: 20  # a slow database also raises the time in handlers
  metrics:
    - type: Pods
      pods:
        metric: {name: parti_load}
        target: {type: AverageValue, averageValue: "40"}  # 70 % of what a pod can handle
  behavior:
    scaleUp:
      # Let a new pod receive its partitions before the next step.
      policies: [{type: Percent, value: 10, periodSeconds: 60}]
