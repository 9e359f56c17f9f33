# Rendered from charts/parti by tools.render_manifests; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: particlusters.parti.dev
  labels:
    app.kubernetes.io/name: parti-operator
    app.kubernetes.io/instance: parti
    app.kubernetes.io/version: 0.16.0.dev0
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: parti
spec:
  group: parti.dev
  scope: Namespaced
  names:
    kind: PartiCluster
    listKind: PartiClusterList
    plural: particlusters
    singular: particluster
    shortNames:
    - ptc
    categories:
    - all
    - parti
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
      scale:
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
        labelSelectorPath: .status.selector
    additionalPrinterColumns:
    - name: Ready
      type: string
      description: Pods that are ready, of those wanted.
      jsonPath: .status.ready
    - name: Phase
      type: string
      description: What the cluster is doing, in one word.
      jsonPath: .status.phase
    - name: Leader
      type: string
      description: The pod that leads the Raft group.
      jsonPath: .status.leader
    - name: Partitions
      type: integer
      description: Number of partitions.
      jsonPath: .status.partitions.total
    - name: Moving
      type: integer
      description: Partitions that are on their way to another owner.
      jsonPath: .status.partitions.moving
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    - name: Version
      type: string
      description: Version of the sidecars.
      jsonPath: .status.version
      priority: 1
    - name: Level
      type: integer
      description: Level of the cluster, which says what versions can run in it.
      jsonPath: .status.level
      priority: 1
    - name: Term
      type: integer
      description: Raft's term; it rises with every election.
      jsonPath: .status.term
      priority: 1
    - name: Backup
      type: date
      description: Age of the last good backup.
      jsonPath: .status.backup.lastSuccessTime
      priority: 1
    schema:
      openAPIV3Schema:
        type: object
        description: 'An application whose pods share a number of partitions. Each pod runs a sidecar;
          every partition has exactly one owner among the pods, and messages are routed to it. Annotations
          that the operator obeys: parti.dev/skip-drain-check, parti.dev/force-split and parti.dev/force-new-quorum.'
        required:
        - spec
        x-kubernetes-validations:
        - rule: self.metadata.name.size() <= 52
          message: metadata.name must have at most 52 characters, because names of pods and of revisions
            are made from it
        - rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
          message: metadata.name must begin with a letter and hold only lower-case letters, digits and
            hyphens, because Services are named after it
        - rule: '!has(self.spec.names) || !has(self.spec.names.service) || self.spec.names.service !=
            self.metadata.name + ''-peers'''
          message: names.service is the name of the Service by which the members find each other
        - rule: (has(self.status) && has(self.status.observedGeneration) && self.status.observedGeneration
            > 0) || !has(self.spec.gateway) || has(self.spec.gateway.evictPath) || has(self.spec.gateway.partitionsPath)
            || (has(self.spec.gateway.noStaleState) && self.spec.gateway.noStaleState)
          message: 'a key that returns to a server would meet its stale memory: set gateway.evictPath
            or gateway.partitionsPath, or set gateway.noStaleState to true if the server keeps no state
            that can go stale'
          fieldPath: .spec.gateway
        - rule: self.spec.partitions % oldSelf.spec.partitions == 0 || (has(oldSelf.status) && has(oldSelf.status.partitions)
            && has(oldSelf.status.partitions.total) && self.spec.partitions == oldSelf.status.partitions.total)
          message: partitions may only be multiplied by a whole number, because each partition is split
            into equal parts
          fieldPath: .spec.partitions
        - rule: '!isQuantity(self.spec.storage.size) || !isQuantity(oldSelf.spec.storage.size) || quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size))
            >= 0 || (has(oldSelf.status) && has(oldSelf.status.storageSize) && isQuantity(oldSelf.status.storageSize)
            && quantity(self.spec.storage.size).compareTo(quantity(oldSelf.status.storageSize)) >= 0)'
          message: storage.size may only grow, or return to the size in status.storageSize
          fieldPath: .spec.storage.size
        properties:
          apiVersion:
            type: string
            description: Version of this schema, parti.dev/v1alpha1.
          kind:
            type: string
            description: PartiCluster.
          metadata:
            type: object
          spec:
            type: object
            description: What is wanted.
            required:
            - template
            x-kubernetes-validations:
            - rule: self.mode != 'Available' || has(self.availableFor)
              message: mode Available needs availableFor, the time for which a cut-off pod goes on
              fieldPath: .availableFor
              reason: FieldValueRequired
            - rule: self.mode != 'Strict' || !has(self.availableFor)
              message: availableFor needs mode Available; in mode Strict a pod without a lease stops at
                once
              fieldPath: .availableFor
              reason: FieldValueForbidden
            - rule: duration(self.timeouts.handover) < duration(self.timeouts.drain) || (has(self.timeouts.patience)
                && duration(self.timeouts.drain) == duration('20s'))
              message: timeouts.handover must be shorter than timeouts.drain, because draining hands every
                partition over
              fieldPath: .timeouts.handover
            - rule: '!self.placement.loadAware || self.placement.strategy == ''balanced'''
              message: placement.loadAware needs strategy balanced
              fieldPath: .placement.loadAware
            - rule: '!has(self.placement.weights) || self.placement.strategy in [''balanced'', ''weighted-consistent-hash'']'
              message: placement.weights needs strategy balanced or weighted-consistent-hash, because
                the others know no weights
              fieldPath: .placement.weights
            - rule: '!has(self.placement.weightLabel) || self.placement.strategy in [''balanced'', ''weighted-consistent-hash'']'
              message: placement.weightLabel needs strategy balanced or weighted-consistent-hash, because
                the others know no weights
              fieldPath: .placement.weightLabel
            - rule: '!has(self.placement.weights) || !has(self.placement.weightLabel)'
              message: placement.weights and placement.weightLabel exclude each other
              fieldPath: .placement.weightLabel
              reason: FieldValueForbidden
            - rule: duration(self.placement.coalescing.quiet) <= duration(self.placement.coalescing.max)
              message: placement.coalescing.quiet must not exceed placement.coalescing.max
              fieldPath: .placement.coalescing.quiet
            - rule: '!self.storage.ephemeral || !has(self.storage.className)'
              message: storage.className has no meaning with storage.ephemeral
              fieldPath: .storage.className
              reason: FieldValueForbidden
            - rule: duration(self.lease.ttl) < duration(self.timeouts.failure)
              message: timeouts.failure must be longer than lease.ttl, because a pod is silent for a lease
                before anybody knows
              fieldPath: .timeouts.failure
            - rule: '!has(self.service.type) || self.service.type == ''ClusterIP'' || has(self.service.ports)'
              message: service.ports must say what is exposed outside the Kubernetes cluster
              fieldPath: .service.ports
              reason: FieldValueRequired
            - rule: '!has(self.service.externalTrafficPolicy) || (has(self.service.type) && self.service.type
                != ''ClusterIP'')'
              message: service.externalTrafficPolicy needs the type NodePort or LoadBalancer
              fieldPath: .service.externalTrafficPolicy
              reason: FieldValueForbidden
            - rule: '!has(self.gateway) || !has(self.http)'
              message: gateway and http exclude each other, because a sidecar has one worker
              fieldPath: .gateway
              reason: FieldValueForbidden
            - rule: '!has(self.gateway) || (has(self.gateway.finishTime) ? duration(self.gateway.finishTime)
                : duration(''5s'')) + (has(self.gateway.saveTime) ? duration(self.gateway.saveTime) :
                duration(''500ms'')) < duration(self.timeouts.handover)'
              message: gateway.finishTime plus gateway.saveTime must be shorter than timeouts.handover
              fieldPath: .gateway.finishTime
            - rule: '!has(self.entities) || has(self.http)'
              message: entities needs http.port, where the application serves them
              fieldPath: .http
              reason: FieldValueRequired
            - rule: '!has(self.entities) || !has(self.http) || !(has(self.http.path) || has(self.http.concurrency)
                || has(self.http.order) || has(self.http.timeout) || has(self.http.healthPath) || has(self.http.partitionsPath)
                || has(self.http.prepares))'
              message: with entities, http takes only port and container, because the host calls the server
              fieldPath: .http
              reason: FieldValueForbidden
            - rule: '!has(self.entities) || !has(self.http) || self.http.port != 5107'
              message: with entities, port 5107 of the pod belongs to the entity host
              fieldPath: .http.port
            - rule: '!has(self.http) || !has(self.http.container) || self.template.spec.containers.exists(c,
                c.name == self.http.container)'
              message: http.container must name a container of the template
              fieldPath: .http.container
            - rule: '!has(self.gateway) || !has(self.gateway.container) || self.template.spec.containers.exists(c,
                c.name == self.gateway.container)'
              message: gateway.container must name a container of the template
              fieldPath: .gateway.container
            - rule: '!has(self.restore) || !self.storage.ephemeral'
              message: restore cannot be used with storage.ephemeral, because the restored pod is replaced
                afterwards
              fieldPath: .restore
              reason: FieldValueForbidden
            - rule: '!has(self.sidecar) || !has(self.sidecar.volumeMounts) || self.sidecar.volumeMounts.all(m,
                has(self.template.spec.volumes) && self.template.spec.volumes.exists(v, v.name == m.name))'
              message: sidecar.volumeMounts must name volumes of template.spec.volumes
              fieldPath: .sidecar.volumeMounts
            - rule: '!has(self.entities) || !has(self.entities.volumeMounts) || self.entities.volumeMounts.all(m,
                has(self.template.spec.volumes) && self.template.spec.volumes.exists(v, v.name == m.name))'
              message: entities.volumeMounts must name volumes of template.spec.volumes
              fieldPath: .entities.volumeMounts
            - rule: '!has(self.backup) || !has(self.backup.volumeMounts) || self.backup.volumeMounts.all(m,
                has(self.template.spec.volumes) && self.template.spec.volumes.exists(v, v.name == m.name))'
              message: backup.volumeMounts must name volumes of template.spec.volumes
              fieldPath: .backup.volumeMounts
            properties:
              replicas:
                type: integer
                format: int32
                minimum: 1
                maximum: 200
                default: 3
                description: 'Number of pods, each of which is a member of the cluster. Removed pods are
                  drained first: they hand over their partitions, then leave the Raft group, then end.'
              partitions:
                type: integer
                format: int32
                minimum: 1
                maximum: 65536
                default: 64
                description: Number of partitions that keys are spread over. Take ten to a hundred times
                  as many as there will be pods. It may be multiplied by a whole number, which splits
                  every partition and cannot be undone.
              items:
                type: array
                maxItems: 256
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - set
                description: Named items, each of which runs at one pod; at most 1000 in all. Those that
                  leave this list are removed; those that applications have added stay.
                items:
                  type: object
                  required:
                  - set
                  - names
                  properties:
                    set:
                      type: string
                      maxLength: 63
                      pattern: ^[A-Za-z0-9][A-Za-z0-9._-]*$
                      description: Name of the set, such as tenants.
                    names:
                      type: array
                      maxItems: 1000
                      x-kubernetes-list-type: map
                      x-kubernetes-list-map-keys:
                      - name
                      description: The items of the set.
                      items:
                        type: object
                        required:
                        - name
                        properties:
                          name:
                            type: string
                            minLength: 1
                            maxLength: 512
                            description: Name of the item, unique in its set.
                          weight:
                            type: integer
                            format: int32
                            minimum: 1
                            maximum: 1000000
                            description: Its load compared with other items; not set means 1.
                          data:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            description: What the application gets with the item, up to 12 KiB as JSON.
              voters:
                type: integer
                format: int32
                enum:
                - 1
                - 3
                - 5
                - 7
                default: 3
                description: Members with a vote in the Raft group; the others follow its log. A majority
                  of them must be alive. With fewer pods than voters there are fewer voters, an odd number,
                  and a condition says so.
              mode:
                type: string
                enum:
                - Strict
                - Available
                default: Strict
                description: 'What a pod does when it is cut off from the majority. Strict: it stops serving
                  before another pod begins, so a partition never has two owners. Available: it serves
                  for availableFor, and in that time a partition may have two owners.'
              availableFor:
                type: string
                maxLength: 16
                pattern: ^([0-9]+(ms|s|m|h))+$
                description: How long a cut-off pod goes on serving in mode Available, such as 30s.
                x-kubernetes-validations:
                - rule: duration(self) >= duration('1ms') && duration(self) <= duration('1h')
                  message: availableFor must lie between 1ms and 1h
              template:
                type: object
                required:
                - spec
                x-kubernetes-preserve-unknown-fields: true
                description: 'The application''s pod, as in a Deployment: everything that a pod template
                  takes. The operator adds the sidecar, its volume and the addresses of the sidecar as
                  environment variables.'
                properties:
                  metadata:
                    type: object
                    description: Labels and annotations of the pods.
                    properties:
                      labels:
                        type: object
                        nullable: true
                        additionalProperties:
                          type: string
                        description: Labels of the pods. They win over those of the operator, but for
                          parti.dev/cluster, which is refused here.
                      annotations:
                        type: object
                        nullable: true
                        additionalProperties:
                          type: string
                        description: Annotations of the pods.
                  spec:
                    type: object
                    required:
                    - containers
                    x-kubernetes-preserve-unknown-fields: true
                    description: The pod's specification. Fields that are not listed here are taken as
                      they are.
                    x-kubernetes-validations:
                    - rule: self.containers.all(c, c.name != 'parti-sidecar')
                      message: the container name parti-sidecar belongs to the operator
                      fieldPath: .containers
                      reason: FieldValueForbidden
                    - rule: '!has(self.initContainers) || self.initContainers.all(c, c.name != ''parti-sidecar'')'
                      message: the init container name parti-sidecar belongs to the operator
                      fieldPath: .initContainers
                      reason: FieldValueForbidden
                    - rule: self.containers.all(c, !has(c.ports) || c.ports.all(p, p.containerPort < 5100
                        || p.containerPort > 5103 || (has(p.protocol) && p.protocol != 'TCP')))
                      message: ports 5100 to 5103 of the pod belong to the sidecar
                      fieldPath: .containers
                      reason: FieldValueForbidden
                    - rule: '!has(self.initContainers) || self.initContainers.all(c, !has(c.ports) ||
                        c.ports.all(p, p.containerPort < 5100 || p.containerPort > 5103 || (has(p.protocol)
                        && p.protocol != ''TCP'')))'
                      message: ports 5100 to 5103 of the pod belong to the sidecar
                      fieldPath: .initContainers
                      reason: FieldValueForbidden
                    - rule: '!has(self.volumes) || self.volumes.all(v, !v.name.startsWith(''parti-''))'
                      message: names of volumes that begin with parti- belong to the operator
                      fieldPath: .volumes
                      reason: FieldValueForbidden
                    properties:
                      containers:
                        type: array
                        minItems: 1
                        maxItems: 32
                        x-kubernetes-list-type: map
                        x-kubernetes-list-map-keys:
                        - name
                        description: The application's containers; the sidecar is not among them.
                        items:
                          type: object
                          required:
                          - name
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            name:
                              type: string
                              minLength: 1
                              maxLength: 63
                              description: Name of the container, unique in the pod.
                            image:
                              type: string
                              description: Image of the container.
                            imagePullPolicy:
                              type: string
                              enum:
                              - Always
                              - IfNotPresent
                              - Never
                              description: When the image is pulled.
                            command:
                              type: array
                              items:
                                type: string
                              description: The program, instead of the image's entry point.
                            args:
                              type: array
                              items:
                                type: string
                              description: Arguments of the program.
                            env:
                              type: array
                              description: Environment variables. The operator adds PARTI_ADDRESS, where
                                the sidecar listens, and PARTI_POD_NAME.
                              items:
                                type: object
                                required:
                                - name
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  name:
                                    type: string
                                    description: Name of the variable.
                                  value:
                                    type: string
                                    description: Value of the variable.
                            ports:
                              type: array
                              maxItems: 64
                              description: Ports that the container listens on; 5100 to 5103 are taken.
                              items:
                                type: object
                                required:
                                - containerPort
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  containerPort:
                                    type: integer
                                    format: int32
                                    minimum: 1
                                    maximum: 65535
                                    description: Number of the port.
                                  name:
                                    type: string
                                    maxLength: 15
                                    description: Name of the port.
                                  protocol:
                                    type: string
                                    enum:
                                    - TCP
                                    - UDP
                                    - SCTP
                                    description: Protocol of the port.
                            resources:
                              type: object
                              nullable: true
                              x-kubernetes-preserve-unknown-fields: true
                              description: Processor time and memory that the container asks for and may
                                use.
                            volumeMounts:
                              type: array
                              items:
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                              description: Where volumes appear in the container.
                            startupProbe:
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              description: Tells when the container has started.
                            livenessProbe:
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              description: Tells when the container must be restarted.
                            readinessProbe:
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              description: Tells when the pod may take requests through the Service. Partitions
                                are given to the pod as soon as its worker has attached to the sidecar.
                                For the server of http or gateway, the probe is also the health check
                                unless healthPath is set; while it fails, the pod owns nothing.
                            lifecycle:
                              type: object
                              nullable: true
                              x-kubernetes-preserve-unknown-fields: true
                              description: Hooks of the container. A worker needs none to hand partitions
                                over. The server of http or gateway gets a preStop hook, which replaces
                                a plain sleep. Any other must first GET $PARTI_URL/wait-for-drain?pause=true&begin=true.
                            securityContext:
                              type: object
                              nullable: true
                              x-kubernetes-preserve-unknown-fields: true
                              description: Rights of the container.
                      initContainers:
                        type: array
                        maxItems: 32
                        x-kubernetes-list-type: map
                        x-kubernetes-list-map-keys:
                        - name
                        description: Containers that run before the application's, as in any pod.
                        items:
                          type: object
                          required:
                          - name
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            name:
                              type: string
                              minLength: 1
                              maxLength: 63
                              description: Name of the container, unique in the pod.
                            image:
                              type: string
                              description: Image of the container.
                            imagePullPolicy:
                              type: string
                              enum:
                              - Always
                              - IfNotPresent
                              - Never
                              description: When the image is pulled.
                            command:
                              type: array
                              items:
                                type: string
                              description: The program, instead of the image's entry point.
                            args:
                              type: array
                              items:
                                type: string
                              description: Arguments of the program.
                            env:
                              type: array
                              description: Environment variables. The operator adds PARTI_ADDRESS, where
                                the sidecar listens, and PARTI_POD_NAME.
                              items:
                                type: object
                                required:
                                - name
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  name:
                                    type: string
                                    description: Name of the variable.
                                  value:
                                    type: string
                                    description: Value of the variable.
                            ports:
                              type: array
                              maxItems: 64
                              description: Ports that the container listens on; 5100 to 5103 are taken.
                              items:
                                type: object
                                required:
                                - containerPort
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  containerPort:
                                    type: integer
                                    format: int32
                                    minimum: 1
                                    maximum: 65535
                                    description: Number of the port.
                                  name:
                                    type: string
                                    maxLength: 15
                                    description: Name of the port.
                                  protocol:
                                    type: string
                                    enum:
                                    - TCP
                                    - UDP
                                    - SCTP
                                    description: Protocol of the port.
                            resources:
                              type: object
                              nullable: true
                              x-kubernetes-preserve-unknown-fields: true
                              description: Processor time and memory that the container asks for and may
                                use.
                            volumeMounts:
                              type: array
                              items:
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                              description: Where volumes appear in the container.
                            startupProbe:
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              description: Tells when the container has started.
                            livenessProbe:
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              description: Tells when the container must be restarted.
                            readinessProbe:
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              description: Tells when the pod may take requests through the Service. Partitions
                                are given to the pod as soon as its worker has attached to the sidecar.
                                For the server of http or gateway, the probe is also the health check
                                unless healthPath is set; while it fails, the pod owns nothing.
                            lifecycle:
                              type: object
                              nullable: true
                              x-kubernetes-preserve-unknown-fields: true
                              description: Hooks of the container. A worker needs none to hand partitions
                                over. The server of http or gateway gets a preStop hook, which replaces
                                a plain sleep. Any other must first GET $PARTI_URL/wait-for-drain?pause=true&begin=true.
                            securityContext:
                              type: object
                              nullable: true
                              x-kubernetes-preserve-unknown-fields: true
                              description: Rights of the container.
                      volumes:
                        type: array
                        maxItems: 64
                        x-kubernetes-list-type: map
                        x-kubernetes-list-map-keys:
                        - name
                        description: Volumes of the pod, besides that of the sidecar.
                        items:
                          type: object
                          required:
                          - name
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            name:
                              type: string
                              minLength: 1
                              maxLength: 63
                              description: Name of the volume, unique in the pod.
                      restartPolicy:
                        type: string
                        enum:
                        - Always
                        description: Always, as pods of a StatefulSet must have it.
                      serviceAccountName:
                        type: string
                        description: Service account of the pods. Its token is mounted only if automountServiceAccountToken
                          says so.
                      automountServiceAccountToken:
                        type: boolean
                        description: Whether pods get a token for the Kubernetes API. Not set means no;
                          the sidecar needs none.
                      imagePullSecrets:
                        type: array
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        description: Secrets for pulling images, that of the sidecar too.
                      terminationGracePeriodSeconds:
                        type: integer
                        format: int64
                        minimum: 0
                        description: Time a pod has to end. The operator raises it to what draining takes.
                      securityContext:
                        type: object
                        nullable: true
                        x-kubernetes-preserve-unknown-fields: true
                        description: Rights of the pod. What is not set gets values that the restricted
                          profile of Pod Security asks for; so an image that runs as root needs runAsUser,
                          or runAsNonRoot false.
                      nodeSelector:
                        type: object
                        nullable: true
                        additionalProperties:
                          type: string
                        description: Labels of the nodes that pods may run on.
                      affinity:
                        type: object
                        nullable: true
                        x-kubernetes-preserve-unknown-fields: true
                        description: Near what, or away from what, pods are placed.
                      tolerations:
                        type: array
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        description: Taints of nodes that pods tolerate.
                      topologySpreadConstraints:
                        type: array
                        items:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        description: How pods are spread over zones and nodes. If given, the operator
                          adds no constraints of its own.
                      priorityClassName:
                        type: string
                        description: Priority of the pods.
              http:
                type: object
                required:
                - port
                description: 'The application is an HTTP server, and the sidecar calls it for each message.
                  Not set: it attaches by the SDK or gRPC.'
                x-kubernetes-validations:
                - rule: '!has(self.prepares) || !self.prepares || has(self.partitionsPath)'
                  message: http.prepares needs partitionsPath, below which the server is called
                  fieldPath: .partitionsPath
                  reason: FieldValueRequired
                properties:
                  port:
                    type: integer
                    format: int32
                    minimum: 1
                    maximum: 65535
                    description: The server's port, which the sidecar calls at 127.0.0.1. Its container
                      gets it as PORT.
                    x-kubernetes-validations:
                    - rule: self < 5100 || self > 5103
                      message: ports 5100 to 5103 of the pod belong to the sidecar
                  container:
                    type: string
                    minLength: 1
                    maxLength: 63
                    description: 'The server''s container, which gets a preStop hook that waits for the
                      drain. Not set: the only one, or the one that declares the port.'
                  path:
                    type: string
                    maxLength: 900
                    pattern: ^/[!-"$-~]*$
                    description: Where messages are posted; not set means /messages.
                  concurrency:
                    type: integer
                    format: int32
                    minimum: 1
                    maximum: 4096
                    description: Requests at a time in one pod; not set means 64.
                  order:
                    type: string
                    enum:
                    - partition
                    - key
                    - none
                    description: One request at a time for each partition, for each key, or no such limit;
                      not set means partition.
                  timeout:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    description: 'How long the server may take to answer. Not set: 30s, or a longer timeouts.handover
                      if timeouts.patience is set.'
                    x-kubernetes-validations:
                    - rule: duration(self) >= duration('1ms') && duration(self) <= duration('1h')
                      message: http.timeout must lie between 1ms and 1h
                  healthPath:
                    type: string
                    maxLength: 900
                    pattern: ^/[!-"$-~]*$
                    description: 'A path that the sidecar probes; while that fails, the pod owns nothing.
                      Not set: the path of the server''s httpGet readiness probe, if it has one.'
                  partitionsPath:
                    type: string
                    maxLength: 900
                    pattern: ^/[!-"$-~]*$
                    description: A path such as /partitions, below which PUT and DELETE tell the server
                      of the partitions that it gains and loses.
                  prepares:
                    type: boolean
                    description: POST to partitionsPath/7/prepare before partition 7 moves to this pod.
              gateway:
                type: object
                required:
                - port
                - routes
                description: The application is an unmodified HTTP, WebSocket or gRPC server, and port
                  80 of the Service passes each request to the server beside its key's owner. Reserves
                  the ports 5105 and 5106.
                x-kubernetes-validations:
                - rule: '!has(self.evictPath) || (has(self.protocol) && self.protocol == ''grpc'') ||
                    self.evictPath.contains(''/{key}'')'
                  message: gateway.evictPath must contain the segment {key}, as /cache/{key} does
                - rule: '!has(self.partitionsPath) || !has(self.protocol) || self.protocol != ''grpc'''
                  message: gateway.partitionsPath is not available with the protocol grpc
                - rule: (has(self.allowKeyChange) && self.allowKeyChange) || self.routes.all(n, oldSelf.routes.all(o,
                    o.path != n.path) || oldSelf.routes.exists(o, o.path == n.path && ((has(o.local) &&
                    o.local) || (has(n.local) && n.local) || (has(o.header) && o.header != '') == (has(n.header)
                    && n.header != '') && (has(o.query) && o.query != '') == (has(n.query) && n.query
                    != '') && (has(o.cookie) && o.cookie != '') == (has(n.cookie) && n.cookie != '') &&
                    (!has(o.header) || !has(n.header) || o.header.lowerAscii() == n.header.lowerAscii())
                    && (!has(o.query) || !has(n.query) || o.query == n.query) && (!has(o.cookie) || !has(n.cookie)
                    || o.cookie == n.cookie))))
                  message: 'a route''s key changes, so old and new pods would send one key to two servers:
                    use a new path, or set gateway.allowKeyChange to true if no client uses this one now'
                properties:
                  protocol:
                    type: string
                    enum:
                    - http
                    - grpc
                    description: What the clients and the server speak; not set means http. HTTP/1.1 also
                      passes with grpc.
                  port:
                    type: integer
                    format: int32
                    minimum: 1
                    maximum: 65535
                    description: The server's port, which the sidecar calls at 127.0.0.1. Its container
                      gets it as PORT.
                    x-kubernetes-validations:
                    - rule: self < 5100 || self > 5106
                      message: with a gateway, ports 5100 to 5106 of the pod belong to the sidecar
                  container:
                    type: string
                    minLength: 1
                    maxLength: 63
                    description: 'The server''s container, which gets a preStop hook that waits for the
                      drain. Not set: the only one, or the one that declares the port.'
                  routes:
                    type: array
                    minItems: 1
                    maxItems: 64
                    description: Where requests carry their key. The first route whose path is a prefix
                      of the request's path applies; without one the answer is 404.
                    items:
                      type: object
                      required:
                      - path
                      x-kubernetes-validations:
                      - rule: self.path.matches('^(/|(/([{]key[}]|[-A-Za-z0-9._~!$&\'()*+=:@]+))+/?)$')
                          && !self.path.matches('/([*]|[.]|[.][.])(/|$)')
                        message: a route's path begins with / and holds plain segments or {key}, as in
                          /docs/{key}; it is a prefix, so it needs no wildcard
                        fieldPath: .path
                      - rule: 'self.path.split(''{key}'').size() - 1 + (has(self.header) && self.header
                          != '''' ? 1 : 0) + (has(self.query) && self.query != '''' ? 1 : 0) + (has(self.cookie)
                          && self.cookie != '''' ? 1 : 0) in (has(self.local) && self.local ? [0] : has(self.mint)
                          && self.mint ? [0, 1] : [1])'
                        message: a route reads its key from exactly one of {key} in the path, header,
                          query and cookie; a local route has none, and a route with mint may have none
                      - rule: '!has(self.mint) || !self.mint || !(self.path.contains(''{key}'') || (has(self.local)
                          && self.local))'
                        message: mint cannot be used with {key} in the path, or with local
                        fieldPath: .mint
                        reason: FieldValueForbidden
                      - rule: '!has(self.local) || !self.local || !has(self.pattern) || self.pattern ==
                          ""'
                        message: a local route has no key that a pattern could match
                        fieldPath: .pattern
                        reason: FieldValueForbidden
                      - rule: '!has(self.sameSite) || (has(self.mint) && self.mint && has(self.cookie)
                          && self.cookie != '''')'
                        message: sameSite needs a route that sets a cookie, with cookie and mint
                        fieldPath: .sameSite
                        reason: FieldValueForbidden
                      properties:
                        path:
                          type: string
                          maxLength: 512
                          description: A prefix of whole segments, one of which may be the key, as in
                            /docs/{key}.
                        header:
                          type: string
                          maxLength: 128
                          description: The header that holds the key.
                        query:
                          type: string
                          maxLength: 128
                          description: The query parameter that holds the key.
                        cookie:
                          type: string
                          maxLength: 128
                          description: The cookie that holds the key.
                        pattern:
                          type: string
                          maxLength: 512
                          description: A regular expression that the whole key must match.
                        mint:
                          type: boolean
                          description: Create a random key for a request that has none.
                        sameSite:
                          type: string
                          enum:
                          - Lax
                          - Strict
                          - None
                          description: 'The attribute SameSite of the cookie that a route with mint sets.
                            None lets pages of other sites use it, over HTTPS. Not set: Lax.'
                        local:
                          type: boolean
                          description: Serve these requests in the pod that receives them, without a key.
                        timeout:
                          type: string
                          maxLength: 16
                          pattern: ^([0-9]+(ms|s|m|h))+$
                          description: 'How long the whole response may take; then the client gets 504
                            or a reset. Open WebSockets are exempt. Not set or 0s: no limit.'
                          x-kubernetes-validations:
                          - rule: duration(self) <= duration('24h')
                            message: a route's timeout must be at most 24h
                  accessLog:
                    type: boolean
                    description: Log one line for each request, in the sidecar of the pod that receives
                      it; not set means false.
                  maxRequests:
                    type: integer
                    format: int32
                    minimum: 1
                    maximum: 1000000
                    description: 'How many requests and calls each pod''s server works on at once; further
                      ones wait in a fair queue, and get 503 under overload. Not set: no limit.'
                  maxRequestsPerKey:
                    type: integer
                    format: int32
                    minimum: 1
                    maximum: 1000000
                    description: 'How many requests, calls and WebSockets one key may have open, from
                      all pods together; further ones get 503. Not set: no limit.'
                  finishTime:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    description: How long streams may continue once a move has begun; not set means 5s.
                      Other requests get timeouts.handover, unless this is below 5s.
                    x-kubernetes-validations:
                    - rule: duration(self) >= duration('0s') && duration(self) <= duration('1h')
                      message: gateway.finishTime must lie between 0s and 1h
                  saveTime:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    description: 'How long the server needs to save and forget after its last connection
                      has closed. Not set: 1250ms, or what timeouts.handover leaves of that, but at least
                      500ms.'
                    x-kubernetes-validations:
                    - rule: duration(self) >= duration('0s') && duration(self) <= duration('1h')
                      message: gateway.saveTime must lie between 0s and 1h
                  waitTime:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    description: 'How long a request waits for an owner. Not set: 10s, plus what finishTime
                      and saveTime together have beyond 5500ms; an unset saveTime counts as 500ms. Unless
                      finishTime is below 5s, that is raised to timeouts.handover plus 3s.'
                    x-kubernetes-validations:
                    - rule: duration(self) >= duration('1ms') && duration(self) <= duration('1h')
                      message: gateway.waitTime must lie between 1ms and 1h
                  evictPath:
                    type: string
                    maxLength: 512
                    pattern: ^/[!-"$-~]*$
                    description: A path such as /cache/{key}, which gets a DELETE before a key's first
                      request in each epoch. With grpc, the method that is called instead.
                  healthPath:
                    type: string
                    maxLength: 900
                    pattern: ^/[!-"$-~]*$
                    description: 'A path that the sidecar probes; while that fails, the pod owns nothing.
                      Not set: the path of the server''s httpGet readiness probe, if it has one. With
                      grpc, a method that must answer SERVING; not set: that of a grpc readiness probe.'
                  partitionsPath:
                    type: string
                    maxLength: 900
                    pattern: ^/[!-"$-~]*$
                    description: A path such as /partitions, below which PUT and DELETE notify the server
                      of the partitions that it gains and loses.
                  noStaleState:
                    type: boolean
                    description: States that the server keeps nothing in memory that goes stale while
                      a key is elsewhere. A gateway needs this, evictPath or partitionsPath.
                  allowKeyChange:
                    type: boolean
                    description: Accept routes that give a request another key than before. Until all
                      pods and senders are replaced, such requests can reach two servers.
              entities:
                type: object
                required:
                - store
                description: The server at http.port serves entities, in any language. The operator adds
                  the container parti-host, which runs their turns and saves their state. Reserves the
                  port 5107.
                properties:
                  store:
                    type: object
                    required:
                    - secretKeyRef
                    description: The PostgreSQL database of the entities.
                    properties:
                      secretKeyRef:
                        type: object
                        required:
                        - name
                        - key
                        description: The Secret with the database's URL, which only the host receives.
                        properties:
                          name:
                            type: string
                            maxLength: 253
                            pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                            description: Name of the Secret.
                          key:
                            type: string
                            maxLength: 253
                            pattern: ^[-._a-zA-Z0-9]+$
                            description: The key whose value is a URL such as postgresql://user:password@db/shop.
                  turnTimeout:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    description: How long a turn may run before it fails; not set means 1m.
                    x-kubernetes-validations:
                    - rule: duration(self) >= duration('1ms') && duration(self) <= duration('1h')
                      message: entities.turnTimeout must lie between 1ms and 1h
                  appGrace:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    description: How long partitions wait for an application that refuses connections
                      before they are given to other pods; not set means 0s, or 5s below cluster level
                      7. timeouts.workerGrace applies only if the entity host itself exits.
                    x-kubernetes-validations:
                    - rule: duration(self) <= duration('1h')
                      message: entities.appGrace must be at most 1h
                  sleepAfter:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    description: How long an idle entity stays in memory; not set means 5m.
                    x-kubernetes-validations:
                    - rule: duration(self) >= duration('1ms') && duration(self) <= duration('24h')
                      message: entities.sleepAfter must lie between 1ms and 24h
                  rememberCalls:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    description: How long a repeated call id gets the first call's answer; not set means
                      24h.
                    x-kubernetes-validations:
                    - rule: duration(self) >= duration('1m') && duration(self) <= duration('720h')
                      message: entities.rememberCalls must lie between 1m and 720h
                  awakeMax:
                    type: integer
                    format: int32
                    minimum: 1
                    maximum: 10000000
                    description: Entities in the memory of one host; not set means 100000.
                  repairs:
                    type: boolean
                    description: Accept repairs such as `kubectl parti entities NAME set` from anything
                      that can send messages; not set means false.
                  resources:
                    type: object
                    description: Processor time and memory of the host, with the defaults of sidecar.resources.
                    properties:
                      requests:
                        type: object
                        description: What the host asks for.
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                      limits:
                        type: object
                        description: What the host may use at most; an empty object means no limits.
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                  volumeMounts:
                    type: array
                    maxItems: 32
                    description: Volumes of the template that the host mounts, as in any container, such
                      as the CA certificate of the database.
                    items:
                      type: object
                      required:
                      - name
                      - mountPath
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          type: string
                          maxLength: 63
                          description: Name of a volume in template.spec.volumes.
                        mountPath:
                          type: string
                          maxLength: 4096
                          description: Where the volume appears in the container.
                          x-kubernetes-validations:
                          - rule: '!self.matches(''^/(var/lib/parti|etc/parti|etc/parti-tls|etc/parti-database|backups)(/|$)'')'
                            message: this mountPath is used by the operator
              tracing:
                type: object
                required:
                - endpoint
                description: The sidecars export spans of messages whose traceparent is sampled.
                properties:
                  endpoint:
                    type: string
                    maxLength: 900
                    pattern: ^https?://[!-~]+$
                    description: URL of a collector that takes OTLP over HTTP, usually at port 4318.
                  serviceName:
                    type: string
                    maxLength: 128
                    pattern: ^[!-~]+$
                    description: The service.name of the spans; not set means parti-sidecar.
              placement:
                type: object
                default: {}
                description: Which pod owns which partition.
                properties:
                  strategy:
                    type: string
                    enum:
                    - balanced
                    - consistent-hash
                    - weighted-consistent-hash
                    - round-robin
                    - ordinal
                    default: balanced
                    description: 'How owners are chosen. balanced: as even as weights allow, with the
                      fewest moves. consistent-hash, weighted-consistent-hash: by a ring. round-robin:
                      in rotation. ordinal: pod N owns partition N while it can serve, and the rest is
                      balanced.'
                  loadAware:
                    type: boolean
                    default: false
                    description: Weigh partitions by their measured load instead of counting them.
                  loadBy:
                    type: string
                    enum:
                    - messages
                    - time
                    - charges
                    description: 'What counts as load, for loadAware and the gauge parti_load: messages,
                      time in handlers, or charges that the application reports. Not set means messages.'
                  weights:
                    type: array
                    maxItems: 32
                    x-kubernetes-list-type: map
                    x-kubernetes-list-map-keys:
                    - ordinals
                    description: Share of some pods compared with others, which have 100. No pod may be
                      named twice.
                    items:
                      type: object
                      required:
                      - ordinals
                      - weight
                      x-kubernetes-validations:
                      - rule: '!self.ordinals.contains(''-'') || int(self.ordinals.split(''-'')[0]) <=
                          int(self.ordinals.split(''-'')[1])'
                        message: the first ordinal of a range must not exceed the last one
                        fieldPath: .ordinals
                      properties:
                        ordinals:
                          type: string
                          maxLength: 7
                          pattern: ^(0|[1-9][0-9]{0,2})(-(0|[1-9][0-9]{0,2}))?$
                          description: An ordinal such as 0, or a range such as 0-2.
                        weight:
                          type: integer
                          format: int32
                          minimum: 1
                          maximum: 1000
                          description: Share of partitions; 200 is twice as many as other pods get.
                  weightLabel:
                    type: string
                    minLength: 1
                    maxLength: 317
                    pattern: ^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$
                    description: 'A label whose value (1 to 1000) is the weight of the pod: of the pod
                      itself, or else of its node if the operator may read nodes.'
                  coalescing:
                    type: object
                    default: {}
                    description: How long improvements wait for further changes; orphans never wait.
                    properties:
                      quiet:
                        type: string
                        maxLength: 16
                        pattern: ^([0-9]+(ms|s|m|h))+$
                        default: 200ms
                        description: Wait until nothing has changed for so long.
                      max:
                        type: string
                        maxLength: 16
                        pattern: ^([0-9]+(ms|s|m|h))+$
                        default: 2s
                        description: But wait at most so long.
                        x-kubernetes-validations:
                        - rule: duration(self) <= duration('24h')
                          message: placement.coalescing.max must be at most 24h
                  cooldown:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    default: 10s
                    description: How long a partition that has moved stays before the next improvement.
                    x-kubernetes-validations:
                    - rule: duration(self) <= duration('24h')
                      message: placement.cooldown must be at most 24h
              rebalance:
                type: object
                default: {}
                description: Moves that improve the placement.
                properties:
                  mode:
                    type: string
                    enum:
                    - Auto
                    - Manual
                    default: Auto
                    description: 'Auto: partitions move when that makes the placement better. Manual:
                      only orphaned partitions, drains and explicit requests cause moves.'
                  maxConcurrentMoves:
                    type: integer
                    format: int32
                    minimum: 1
                    maximum: 4096
                    default: 16
                    description: Partitions that move at the same time.
              lease:
                type: object
                default: {}
                description: The lease by which a pod proves that it is the owner.
                properties:
                  ttl:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    default: 2s
                    description: How long partitions of a pod that died wait for their next owner. It
                      never changes, because every pod must count with the same time.
                    x-kubernetes-validations:
                    - rule: duration(self) == duration(oldSelf)
                      message: lease.ttl is immutable, because one owner rests on all pods counting with
                        the same time; make a new cluster
                    - rule: duration(self) >= duration('200ms') && duration(self) <= duration('1h')
                      message: lease.ttl must lie between 200ms and 1h
              timeouts:
                type: object
                default: {}
                description: How long things may take.
                properties:
                  drain:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    default: 20s
                    description: How long a pod that ends may take to hand over all its partitions. If
                      patience is set, the value 20s stands for patience plus handover plus 5s, and at
                      least 20s.
                    x-kubernetes-validations:
                    - rule: duration(self) >= duration('1s') && duration(self) <= duration('30m')
                      message: timeouts.drain must lie between 1s and 30m
                  handover:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    default: 10s
                    description: How long the application may take to let one partition go; then it is
                      cut off.
                    x-kubernetes-validations:
                    - rule: duration(self) >= duration('100ms')
                      message: timeouts.handover must be at least 100ms
                  patience:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    description: How long the owner of a moving partition keeps serving while it waits
                      for long calls to end; not set means 5s.
                    x-kubernetes-validations:
                    - rule: duration(self) <= duration('30m')
                      message: timeouts.patience must be at most 30m
                  workerGrace:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    description: How long partitions wait for an application container that went away
                      before they are given to other pods; not set means 0s, or 5s below cluster level
                      7.
                    x-kubernetes-validations:
                    - rule: duration(self) <= duration('1h')
                      message: timeouts.workerGrace must be at most 1h
                  unhealthyFailover:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    description: A pod whose health checks have failed for this long gives up its partitions,
                      if most other pods are healthy. Not set means 4s. With 0s, workers make no checks.
                    x-kubernetes-validations:
                    - rule: duration(self) == duration('0s') || (duration(self) >= duration('3s') && duration(self)
                        <= duration('1h'))
                      message: timeouts.unhealthyFailover must be 0s, or lie between 3s and 1h
                  failure:
                    type: string
                    maxLength: 16
                    pattern: ^([0-9]+(ms|s|m|h))+$
                    default: 5m
                    description: How long a member that is lost with its node may be silent before the
                      operator replaces it by a new one. Its partitions move after one lease, long before.
                    x-kubernetes-validations:
                    - rule: duration(self) >= duration('10s') && duration(self) <= duration('24h')
                      message: timeouts.failure must lie between 10s and 24h
              sidecar:
                type: object
                default: {}
                description: The sidecar container of each pod.
                properties:
                  image:
                    type: string
                    minLength: 1
                    description: 'Image of the sidecar. Not set: the one that the operator was installed
                      with, so that upgrading the operator upgrades the sidecars.'
                  imagePullPolicy:
                    type: string
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    default: IfNotPresent
                    description: When the image is pulled.
                  resources:
                    type: object
                    default: {}
                    description: Processor time and memory of the sidecar.
                    properties:
                      requests:
                        type: object
                        default:
                          cpu: 100m
                          memory: 128Mi
                        description: What the sidecar asks for. Each amount that is not named has its
                          default.
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                      limits:
                        type: object
                        default:
                          memory: 512Mi
                        description: What the sidecar may use at most. Each amount that is not named has
                          its default; an empty object means no limits.
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                  env:
                    type: array
                    maxItems: 64
                    x-kubernetes-list-type: map
                    x-kubernetes-list-map-keys:
                    - name
                    description: Further settings of the sidecar as environment variables, such as PARTI_SNAPSHOT_EVERY_ENTRIES.
                      Settings that this resource has fields for, and those that make a member what it
                      is, are refused here.
                    items:
                      type: object
                      required:
                      - name
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          type: string
                          minLength: 1
                          maxLength: 253
                          description: Name of the variable.
                          x-kubernetes-validations:
                          - rule: '!(self in [''PARTI_CONFIG'', ''PARTI_DATA_DIR'', ''PARTI_NAME'', ''PARTI_APP_ADDRESS'',
                              ''PARTI_APP_SOCKET'', ''PARTI_PEER_ADDRESS'', ''PARTI_ADVERTISE_ADDRESS'',
                              ''PARTI_ADMIN_ADDRESS'', ''PARTI_HTTP_ADDRESS'', ''PARTI_BOOTSTRAP'', ''PARTI_CLUSTER_ID'',
                              ''PARTI_JOIN'', ''PARTI_ROLE'', ''PARTI_PARTITIONS'', ''PARTI_VOTERS_MAX'',
                              ''PARTI_LEASE_TTL_MS'', ''PARTI_MODE'', ''PARTI_AVAILABLE_FOR_MS'', ''PARTI_DRAIN_MS'',
                              ''PARTI_HANDOVER_MS'', ''PARTI_WORKER_GRACE_MS'', ''PARTI_TERMINATION_GRACE_MS'',
                              ''PARTI_LOG_LEVEL'', ''PARTI_ZONE'', ''PARTI_CAPACITY'', ''PARTI_REMOVAL_GRACE_MS'',
                              ''PARTI_REJOIN_AFTER_REMOVAL'', ''PARTI_DRAIN_TOKEN''])'
                            message: this variable is set by the operator, from the fields of the resource
                            reason: FieldValueForbidden
                        value:
                          type: string
                          description: Value of the variable.
                        valueFrom:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          description: Where the value is taken from, as in any container.
                  volumeMounts:
                    type: array
                    maxItems: 32
                    description: Volumes of the template that the sidecar mounts, as in any container,
                      such as the CA certificate of a collector.
                    items:
                      type: object
                      required:
                      - name
                      - mountPath
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          type: string
                          maxLength: 63
                          description: Name of a volume in template.spec.volumes.
                        mountPath:
                          type: string
                          maxLength: 4096
                          description: Where the volume appears in the container.
                          x-kubernetes-validations:
                          - rule: '!self.matches(''^/(var/lib/parti|etc/parti|etc/parti-tls|etc/parti-database|backups)(/|$)'')'
                            message: this mountPath is used by the operator
                  logLevel:
                    type: string
                    enum:
                    - debug
                    - info
                    - warning
                    - error
                    default: info
                    description: Least severe events that the sidecar logs.
              storage:
                type: object
                default: {}
                description: 'The volume of each member: its log and its identity. It holds who owns what,
                  no data of the application.'
                x-kubernetes-validations:
                - rule: has(self.className) == has(oldSelf.className) && (!has(self.className) || self.className
                    == oldSelf.className)
                  message: storage.className is immutable, because volumes cannot change their class
                  fieldPath: .className
                properties:
                  size:
                    type: string
                    minLength: 1
                    maxLength: 32
                    default: 1Gi
                    description: Size of the volume. It may grow if the storage class allows that, and
                      can be taken back otherwise.
                    x-kubernetes-validations:
                    - rule: isQuantity(self) && quantity(self).compareTo(quantity('16Mi')) >= 0
                      message: storage.size must be a quantity of at least 16Mi, such as 1Gi
                  className:
                    type: string
                    maxLength: 253
                    description: Storage class of the volume. Not set means the class that is the default
                      in the Kubernetes cluster.
                  labels:
                    type: object
                    maxProperties: 32
                    additionalProperties:
                      type: string
                      maxLength: 63
                    description: Labels of the members' claims, existing ones included; for example to
                      exclude them from backups.
                  annotations:
                    type: object
                    additionalProperties:
                      type: string
                    description: Annotations of the members' claims, set once a claim exists.
                  retention:
                    type: object
                    default: {}
                    description: What becomes of volumes that no pod uses any more.
                    properties:
                      whenDeleted:
                        type: string
                        enum:
                        - Retain
                        - Delete
                        default: Retain
                        description: When the PartiCluster is deleted, or its StatefulSet alone.
                      whenScaled:
                        type: string
                        enum:
                        - Retain
                        - Delete
                        default: Delete
                        description: When a scale-down has removed their member, which never comes back
                          with its old volume. Only the operator deletes them, so scaling the StatefulSet
                          keeps them.
                  ephemeral:
                    type: boolean
                    default: false
                    description: 'Keep the state in an emptyDir, which goes with the pod: a pod that was
                      replaced joins as a new member. If a majority of the voters loses its pods at the
                      same time, the cluster is lost.'
                    x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: storage.ephemeral is immutable, because the volumes of a StatefulSet are
              volumeClaimTemplates:
                type: array
                default: []
                maxItems: 8
                description: Further volumes, one of each for every pod, for the application's own data.
                  They are mounted by the containers of the template. When there are fewer pods they stay,
                  whatever storage.retention.whenScaled says, and so they do when a member gets a new
                  volume.
                x-kubernetes-validations:
                - rule: self == oldSelf
                  message: volumeClaimTemplates is immutable, because that of a StatefulSet is
                - rule: self.all(t, !t.metadata.name.startsWith('parti-'))
                  message: names of volumeClaimTemplates that begin with parti- belong to the operator
                  reason: FieldValueForbidden
                - rule: self.all(t, self.exists_one(other, other.metadata.name == t.metadata.name))
                  message: each of the volumeClaimTemplates needs a name of its own
                items:
                  type: object
                  required:
                  - metadata
                  - spec
                  properties:
                    metadata:
                      type: object
                      required:
                      - name
                      description: Name, labels and annotations of the claims.
                      properties:
                        name:
                          type: string
                          maxLength: 63
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          description: Name of the volume, by which containers mount it.
                        labels:
                          type: object
                          maxProperties: 16
                          additionalProperties:
                            type: string
                            maxLength: 63
                          description: Labels of the claims.
                        annotations:
                          type: object
                          maxProperties: 16
                          additionalProperties:
                            type: string
                            maxLength: 1024
                          description: Annotations of the claims.
                    spec:
                      type: object
                      required:
                      - resources
                      description: What is claimed.
                      properties:
                        accessModes:
                          type: array
                          maxItems: 4
                          items:
                            type: string
                            enum:
                            - ReadWriteOnce
                            - ReadOnlyMany
                            - ReadWriteMany
                            - ReadWriteOncePod
                          description: Who may mount the volume, and how; not set means ReadWriteOnce.
                        storageClassName:
                          type: string
                          maxLength: 253
                          description: Storage class; not set means the default one.
                        volumeMode:
                          type: string
                          enum:
                          - Filesystem
                          - Block
                          description: A file system, as if it is not set, or a raw device.
                        resources:
                          type: object
                          required:
                          - requests
                          description: Its size.
                          properties:
                            requests:
                              type: object
                              required:
                              - storage
                              description: Its size.
                              properties:
                                storage:
                                  type: string
                                  minLength: 1
                                  maxLength: 32
                                  description: Such as 10Gi.
              backup:
                type: object
                required:
                - schedule
                description: Scheduled backups, which a CronJob saves. A change replaces no pod. Without
                  restore, a new cluster is refused if it finds backups there.
                x-kubernetes-validations:
                - rule: has(self.claimName) != has(self.url)
                  message: backup needs exactly one of claimName, url
                - rule: '!has(self.url) || !(self.url.endsWith(''.backup'') || self.url.endsWith(''.gz''))'
                  message: backup.url must name a directory, not a file
                  fieldPath: .url
                - rule: '!has(self.secretName) || has(self.url)'
                  message: backup.secretName needs url
                  fieldPath: .secretName
                  reason: FieldValueForbidden
                - rule: '!has(self.labels) || !(''parti.dev/cluster'' in self.labels)'
                  message: the label parti.dev/cluster would make the job's pods members
                  fieldPath: .labels
                  reason: FieldValueForbidden
                properties:
                  schedule:
                    type: string
                    maxLength: 200
                    pattern: ^(@[a-z]+( \S+)?|\S+( +\S+){4})$
                    description: Schedule of the CronJob, in UTC, such as "0 3 * * *" or "@hourly".
                  claimName:
                    type: string
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    description: Your PersistentVolumeClaim. Files go into a directory named after this
                      resource. Only one pod mounts the claim at a time, so ReadWriteOnce is enough.
                  url:
                    type: string
                    maxLength: 1024
                    pattern: ^(s3|gs|az)://[^/:@?]+(/[^?]*)?$
                    description: A directory in object storage, as s3://BUCKET/PATH, gs://... or az://...
                      Here and in restore.url, Kubernetes replaces $(NAME) with that entry of the Secret;
                      write $$ for a literal $.
                  secretName:
                    type: string
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    description: A Secret whose keys are the provider's environment variables for url,
                      such as AWS_ACCESS_KEY_ID. Not set means the pod's workload identity. Azure's identity
                      still needs AZURE_STORAGE_ACCOUNT_NAME, and the label azure.workload.identity/use
                      with the value "true" in the pod template.
                  keep:
                    type: integer
                    format: int32
                    minimum: 1
                    maximum: 10000
                    description: Number of this cluster's backups to keep. Not set means 7.
                  resources:
                    type: object
                    description: Processor time and memory of the job, with the defaults of sidecar.resources.
                    properties:
                      requests:
                        type: object
                        description: What the job asks for.
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                      limits:
                        type: object
                        description: What the job may use at most; an empty object means no limits.
                        additionalProperties:
                          x-kubernetes-preserve-unknown-fields: true
                  labels:
                    type: object
                    description: Labels of the job's pods, which do not get those of the template.
                    additionalProperties:
                      type: string
                  annotations:
                    type: object
                    description: Annotations of the job's pods.
                    additionalProperties:
                      type: string
                  affinity:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    description: Affinity of the job's pods, as in any pod. Not set means the template's
                      nodeAffinity.
                  volumeMounts:
                    type: array
                    maxItems: 32
                    description: Volumes of the template that the job mounts, as in any container, such
                      as the CA certificate of an object store. Name that file in the Secret's AWS_CA_BUNDLE,
                      or for Google and Azure in SSL_CERT_FILE, which replaces the system's CAs. Mount
                      it in sidecar.volumeMounts too, or backups succeed and the restore fails.
                    items:
                      type: object
                      required:
                      - name
                      - mountPath
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          type: string
                          maxLength: 63
                          description: Name of a volume in template.spec.volumes.
                        mountPath:
                          type: string
                          maxLength: 4096
                          description: Where the volume appears in the container.
                          x-kubernetes-validations:
                          - rule: '!self.matches(''^/(var/lib/parti|etc/parti|etc/parti-tls|etc/parti-database|backups)(/|$)'')'
                            message: this mountPath is used by the operator
              restore:
                type: object
                description: The backup from which a new cluster starts. Ignored once the cluster exists.
                  Unless it is optional, a new cluster is refused while an earlier one's claims exist.
                x-kubernetes-validations:
                - rule: '[has(self.claimName), has(self.url), has(self.upload) && self.upload].exists_one(given,
                    given)'
                  message: restore needs exactly one of claimName, url, upload
                - rule: '!has(self.secretName) || has(self.url)'
                  message: restore.secretName needs url
                  fieldPath: .secretName
                  reason: FieldValueForbidden
                - rule: '!has(self.path) || has(self.claimName)'
                  message: restore.path needs claimName
                  fieldPath: .path
                  reason: FieldValueForbidden
                - rule: '!has(self.path) || !self.path.matches(''^/|(^|/)[.][.](/|$)'')'
                  message: restore.path must be a relative path inside the volume
                  fieldPath: .path
                - rule: '!has(self.optional) || !self.optional || has(self.claimName) || has(self.url)'
                  message: restore.optional needs claimName or url
                  fieldPath: .optional
                  reason: FieldValueForbidden
                properties:
                  claimName:
                    type: string
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    description: The PersistentVolumeClaim that holds the backup.
                  path:
                    type: string
                    minLength: 1
                    maxLength: 1024
                    description: 'A file in the volume, or a directory, which means its newest backup.
                      Not set: the name of this resource.'
                  url:
                    type: string
                    maxLength: 1024
                    pattern: ^(s3|gs|az)://[^/:@?]+(/[^?]*)?$
                    description: A backup in object storage, or a directory there, which means its newest
                      backup.
                  secretName:
                    type: string
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    description: A Secret whose keys are the provider's environment variables for url,
                      such as AWS_ACCESS_KEY_ID. Not set means the pod's workload identity.
                  optional:
                    type: boolean
                    description: Start a new, empty cluster if the directory is empty. With backup, it
                      must be the same directory. Not set means that an empty directory is refused.
                  upload:
                    type: boolean
                    description: Wait for the backup that `kubectl parti restore` uploads. That command
                      sets this field.
              minReadySeconds:
                type: integer
                format: int32
                minimum: 0
                maximum: 86400
                description: How long a new pod must stay ready, with its share of the partitions, before
                  a rolling update replaces the next pod. Not set means 0.
              rollingUpdate:
                type: object
                description: How a rolling update replaces pods.
                properties:
                  maxUnavailable:
                    x-kubernetes-int-or-string: true
                    anyOf:
                    - type: integer
                    - type: string
                    minimum: 1
                    maximum: 200
                    pattern: ^([1-9][0-9]?|100)%$
                    description: 'Pods that an update may replace together: a number, or a percentage
                      of the replicas such as 25%, which is rounded down to at least 1. The first pod
                      goes alone, and so does each voter. The disruption budget is not changed. Not set
                      means that disruption.maxUnavailable decides.'
                  holdOnErrors:
                    type: boolean
                    description: Hold an update while a new pod fails for many more keys than any old
                      one. minReadySeconds gives the first pod the time to show that. Not set means true.
              disruption:
                type: object
                default: {}
                description: What evictions, such as those of kubectl drain, may take away.
                properties:
                  maxUnavailable:
                    type: integer
                    format: int32
                    minimum: 0
                    maximum: 200
                    default: 1
                    description: Pods that may be evicted at the same time; 0 refuses every eviction.
                      The voters bear the loss of one of 3, two of 5, three of 7. Without rollingUpdate.maxUnavailable,
                      an update replaces up to so many pods without a vote together, in clusters that
                      are large enough.
              service:
                type: object
                default: {}
                description: The Service in front of the pods' own ports.
                properties:
                  annotations:
                    type: object
                    additionalProperties:
                      type: string
                    description: Annotations of the Service.
                  labels:
                    type: object
                    maxProperties: 32
                    additionalProperties:
                      type: string
                      maxLength: 63
                    description: Labels of the Service, in addition to the operator's.
                  externalTrafficPolicy:
                    type: string
                    enum:
                    - Cluster
                    - Local
                    description: As in a Service. Local preserves the client's address.
                  ipFamilyPolicy:
                    type: string
                    enum:
                    - SingleStack
                    - PreferDualStack
                    - RequireDualStack
                    description: As in a Service.
                  type:
                    type: string
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    description: Not set means ClusterIP. The other types need service.ports, and carry
                      no port of the sidecar.
                  ports:
                    type: array
                    maxItems: 64
                    x-kubernetes-list-type: map
                    x-kubernetes-list-map-keys:
                    - name
                    description: 'The application''s ports, as in a Service. Not set: every port that
                      a container declares, under its own number, except an HTTP worker''s; with a gateway,
                      port 80 with targetPort 5106 replaces the server''s.'
                    items:
                      type: object
                      required:
                      - name
                      - port
                      properties:
                        name:
                          type: string
                          maxLength: 63
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          description: Name of the port.
                        port:
                          type: integer
                          format: int32
                          minimum: 1
                          maximum: 65535
                          description: Number at the Service.
                        targetPort:
                          x-kubernetes-int-or-string: true
                          anyOf:
                          - type: integer
                          - type: string
                          description: Number or name at the pod; not set means the same number.
                        protocol:
                          type: string
                          enum:
                          - TCP
                          - UDP
                          - SCTP
                          description: Not set means TCP.
                        appProtocol:
                          type: string
                          maxLength: 317
                          description: What is spoken there, for proxies, such as kubernetes.io/h2c.
                        nodePort:
                          type: integer
                          format: int32
                          minimum: 1
                          maximum: 65535
                          description: Number at the nodes; if it is not set, Kubernetes chooses one.
              names:
                type: object
                default: {}
                description: 'Names of objects that are made for this cluster, where its own name is taken
                  by something else. Not set: the name of this resource.'
                properties:
                  service:
                    type: string
                    maxLength: 63
                    pattern: ^[a-z]([-a-z0-9]*[a-z0-9])?$
                    description: Name of the Service in front of the pods.
                  disruptionBudget:
                    type: string
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    description: Name of the PodDisruptionBudget.
                  networkPolicy:
                    type: string
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    description: Name of the NetworkPolicy.
                  podMonitor:
                    type: string
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    description: Name of the PodMonitor.
              networkPolicy:
                type: object
                default: {}
                description: Who may reach the sidecars and the application.
                properties:
                  enabled:
                    type: boolean
                    default: false
                    description: 'Make a NetworkPolicy: peer ports are open to the cluster''s pods and
                      senders, the admin port to its pods, backup jobs and the operator, the application''s
                      ports as `from` says. Declare those in the template''s containers: some network
                      plugins know no ranges of ports, and there a port that is not declared is shut.
                      An HTTP worker and the server behind a gateway are closed to all, unless service.ports
                      names them.'
                  from:
                    type: array
                    maxItems: 64
                    description: Who may reach the gateway and the application's ports, besides the cluster's
                      own pods. An empty list leaves it to your own NetworkPolicies. Not set means everyone,
                      or no one if another NetworkPolicy restricts ingress to the pods; the operator notices
                      that within two minutes. Set it beside a network plugin's own kinds of policy, which
                      the operator cannot see.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      description: A peer as in a NetworkPolicy, with podSelector, namespaceSelector or
                        ipBlock.
              tls:
                type: object
                description: Encryption of the traffic between members, the operator and users. Nothing
                  has to be set for it.
                properties:
                  enabled:
                    type: boolean
                    description: 'false: members speak without TLS, and any pod that reaches them controls
                      the cluster. Nothing else admits plaintext. A running cluster goes over step by
                      step.'
                  secretName:
                    type: string
                    maxLength: 253
                    pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                    description: 'Secret of yours with tls.crt, tls.key and ca.crt, which you renew. Not
                      set: the operator makes one and renews it. A running cluster switches only to a
                      Secret with the same CA and first DNS name.'
              monitoring:
                type: object
                default: {}
                description: How metrics are found.
                properties:
                  podMonitor:
                    type: boolean
                    default: true
                    description: Make a PodMonitor, if the Prometheus operator is installed.
                  podMonitorLabels:
                    type: object
                    maxProperties: 32
                    additionalProperties:
                      type: string
                      maxLength: 63
                    description: 'Labels of the PodMonitor, by which Prometheus selects it, such as release:
                      prometheus. They come on top of those that the operator was installed with.'
              commonMetadata:
                type: object
                description: Labels and annotations of every object that the operator creates for the
                  cluster, and of its claims and backup Jobs. Pods do not get them, so a change replaces
                  no pod. Fields for one object, such as service.labels, take precedence. Keys that begin
                  with parti.dev/ are reserved.
                properties:
                  labels:
                    type: object
                    maxProperties: 32
                    additionalProperties:
                      type: string
                      maxLength: 63
                      pattern: ^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$
                    x-kubernetes-validations:
                    - rule: self.all(key, !key.startsWith('parti.dev/'))
                      message: keys that begin with parti.dev/ are reserved for the operator
                    description: 'Labels, such as team: shop. They do not replace the four labels under
                      app.kubernetes.io/ that the operator sets.'
                  annotations:
                    type: object
                    maxProperties: 32
                    additionalProperties:
                      type: string
                      maxLength: 2048
                    x-kubernetes-validations:
                    - rule: self.all(key, !key.startsWith('parti.dev/'))
                      message: keys that begin with parti.dev/ are reserved for the operator
                    description: Annotations, such as the address of the team.
              topologySpread:
                type: string
                enum:
                - default
                - disabled
                default: default
                description: 'default: pods are spread over zones and nodes as far as possible, unless
                  the template says how. disabled: they are not.'
              paused:
                type: boolean
                default: false
                description: The operator changes nothing; the status is still written, and says what
                  waits for the end of the pause. Members that the operator had drained serve again. Traffic,
                  failover, moves of partitions and the renewal of certificates go on.
          status:
            type: object
            description: What is, as the operator saw it last.
            default:
              observedGeneration: 0
            properties:
              observedGeneration:
                type: integer
                format: int64
                description: Generation of the spec that this status is about.
              phase:
                type: string
                description: 'What the cluster is doing: Pending, Bootstrapping, Ready, Scaling, RollingUpdate,
                  Recovering, Degraded, Paused or Deleting.'
              conditions:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - type
                description: Ready, Progressing, Degraded, QuorumHealthy, Rebalancing, Paused, UpToDate,
                  Encrypted, Reconciling and Stalled, each with its reason.
                items:
                  type: object
                  required:
                  - type
                  - status
                  - reason
                  - lastTransitionTime
                  properties:
                    type:
                      type: string
                      maxLength: 316
                      description: Name of the condition.
                    status:
                      type: string
                      enum:
                      - 'True'
                      - 'False'
                      - Unknown
                      description: Whether it holds.
                    observedGeneration:
                      type: integer
                      format: int64
                      description: Generation of the spec that the condition is about.
                    lastTransitionTime:
                      type: string
                      format: date-time
                      description: When the status changed last.
                    reason:
                      type: string
                      maxLength: 1024
                      description: One word why.
                    message:
                      type: string
                      maxLength: 32768
                      description: A human-readable explanation, with the remedy if there is one.
              replicas:
                type: integer
                format: int32
                description: Pods that exist.
              readyReplicas:
                type: integer
                format: int32
                description: Pods that are ready.
              ready:
                type: string
                description: Pods that are ready, of those wanted, such as 3/3.
              selector:
                type: string
                description: Label selector of the pods, for autoscalers.
              clusterID:
                type: string
                description: 'Id of the cluster that the members formed: the UID of this resource, or
                  of a former one whose volumes were kept. Once set, nothing is ever bootstrapped again.'
              bootstrap:
                type: object
                description: The pod that was chosen to found the cluster.
                properties:
                  pod:
                    type: string
                    description: Name of the pod.
                  podUID:
                    type: string
                    description: UID of the pod.
                  claimUID:
                    type: string
                    description: UID of the volume claim that holds the first state.
              members:
                type: array
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys:
                - name
                description: Members of the cluster, as the leader knows them.
                items:
                  type: object
                  required:
                  - name
                  properties:
                    name:
                      type: string
                      description: Name of the pod.
                    memberID:
                      type: string
                      description: Id of the member, 16 hex digits; a new volume is a new member.
                    role:
                      type: string
                      description: voter or learner.
                    leader:
                      type: boolean
                      description: Whether it leads the Raft group.
                    ready:
                      type: boolean
                      description: Whether it may own partitions, because its worker is attached or was
                        lost less than timeouts.workerGrace ago.
                    partitions:
                      type: integer
                      format: int32
                      description: Partitions it owns.
                    lag:
                      type: integer
                      format: int64
                      description: Entries of the log it has not got yet.
                    version:
                      type: string
                      description: Version of its sidecar.
                    zone:
                      type: string
                      description: Zone of its node.
                    diskUID:
                      type: string
                      description: UID of the claim, or ephemeral pod, on which it last answered.
                    lostSince:
                      type: string
                      format: date-time
                      description: Since when the leader has not heard of it; absent while it has.
              partitions:
                type: object
                description: Partitions, counted by what they are doing.
                properties:
                  total:
                    type: integer
                    format: int32
                    description: All of them.
                  owned:
                    type: integer
                    format: int32
                    description: Those with an owner that serves.
                  moving:
                    type: integer
                    format: int32
                    description: Those on their way to another owner.
                  unowned:
                    type: integer
                    format: int32
                    description: The partitions without an owner.
              leader:
                type: string
                description: The pod that leads the Raft group, or the last known one if it does not answer.
              term:
                type: integer
                format: int64
                description: Raft's term; it rises with every election.
              version:
                type: string
                description: Version of the sidecars; of several the oldest.
              template:
                type: object
                description: The pod template that the StatefulSet had last. If the StatefulSet is deleted,
                  it comes back with the same sidecar, and an upgrade still waits for a rollout slot.
                properties:
                  sidecarImage:
                    type: string
                    description: Image of the sidecar.
                  hash:
                    type: string
                    description: Hash of the whole template.
              level:
                type: integer
                format: int32
                description: What the sidecars write, and so which versions can run in this cluster. It
                  rises when all can follow, and never falls.
              scaling:
                type: object
                description: A change of the number of pods that is going on.
                properties:
                  phase:
                    type: string
                    description: Its step.
                  ordinals:
                    type: array
                    items:
                      type: integer
                      format: int32
                    description: Pods that come or go.
                  remaining:
                    type: integer
                    format: int32
                    description: Partitions that leaving pods still own.
                  since:
                    type: string
                    format: date-time
                    description: When it began.
                  held:
                    type: boolean
                    description: It is paused, or the operator may not change the cluster, so its deadline
                      does not run.
                  lastProgress:
                    type: string
                    format: date-time
                    description: When it last came nearer to its end.
                  reason:
                    type: string
                    description: What it waits for.
              roll:
                type: object
                description: A rolling update that is going on.
                properties:
                  phase:
                    type: string
                    description: Its step.
                  revision:
                    type: string
                    description: Revision of the StatefulSet that pods are brought to.
                  pod:
                    type: string
                    description: The pod that is being replaced.
                  pods:
                    type: array
                    description: All pods that are being replaced, if there are several.
                    items:
                      type: string
                  updated:
                    type: integer
                    format: int32
                    description: Pods that have the revision.
                  total:
                    type: integer
                    format: int32
                    description: Pods in all.
                  remaining:
                    type: integer
                    format: int32
                    description: Partitions that the pods being replaced still own.
                  room:
                    type: integer
                    format: int32
                    description: Pods that the nodes and quotas have room for, if fewer than spec.replicas.
                  cause:
                    type: string
                    description: The rule that it waits for, such as Errors or Quorum.
                  stopped:
                    type: object
                    description: The failure of the revision, which keeps it from further pods.
                    properties:
                      pod:
                        type: string
                        description: The pod that has failed.
                      cause:
                        type: string
                        description: How it has failed.
                      quietSince:
                        type: string
                        format: date-time
                        description: Since when no pod of the revision has been unhealthy.
                  errorHold:
                    type: object
                    description: The errors for which rollingUpdate.holdOnErrors keeps the revision from
                      further pods.
                    required:
                    - pod
                    - reason
                    - keysLimit
                    properties:
                      pod:
                        type: string
                        description: The pod whose calls have failed.
                      reason:
                        type: string
                        description: How they had failed when the hold began.
                      keysLimit:
                        type: integer
                        format: int32
                        description: The hold lasts while the pod fails for this many keys or more.
                      callsMin:
                        type: integer
                        format: int32
                        description: It also lasts with fewer calls in 30 s. Below twice as many, keysLimit
                          falls in proportion.
                      feeds:
                        type: array
                        description: The hold also lasts until these feeds reach their broker.
                        items:
                          type: string
                  fallback:
                    type: object
                    description: What a pod gets that is created although the update has not replaced
                      it.
                    properties:
                      revision:
                        type: string
                        description: The last revision with which all pods were ready.
                      configHash:
                        type: string
                        description: Identifies the ConfigMap with the settings of that revision.
                  since:
                    type: string
                    format: date-time
                    description: When it began.
                  held:
                    type: boolean
                    description: It is paused, or the operator may not change the cluster, so its deadline
                      does not run. holdOnErrors does not set this field, but errorHold.
                  lastProgress:
                    type: string
                    format: date-time
                    description: When it last came nearer to its end.
                  reason:
                    type: string
                    description: What it waits for.
              rolloutsDisabled:
                type: boolean
                description: An upgrade waits, because rolls.max is 0.
              storageSize:
                type: string
                maxLength: 32
                description: Size of the smallest claim of the members.
              split:
                type: object
                description: A split of the partitions that is wanted or going on.
                properties:
                  from:
                    type: integer
                    format: int32
                    description: Partitions before it.
                  to:
                    type: integer
                    format: int32
                    description: Partitions after it.
                  remaining:
                    type: integer
                    format: int32
                    description: Former partitions that are still to be divided.
                  reason:
                    type: string
                    description: What it waits for.
              partitionsConfirmed:
                type: boolean
                description: The volumes are of a former PartiCluster, and spec.partitions has named their
                  number. Until then no split begins.
              items:
                type: object
                description: How far the cluster knows spec.items.
                properties:
                  declared:
                    type: integer
                    format: int32
                    description: Number of items.
                  hash:
                    type: string
                    description: Stands for the items that the cluster has; absent while they change.
              backup:
                type: object
                description: The result of spec.backup.
                properties:
                  state:
                    type: string
                    description: Scheduled (no run yet), Saved, Due (the latest run has not succeeded)
                      or Blocked (there is no CronJob).
                  lastSuccessTime:
                    type: string
                    format: date-time
                    description: When the last good backup was saved. Absent if none was.
                  message:
                    type: string
                    description: What is missing, and what to do.
              intents:
                type: array
                description: What the operator has asked of members and takes back when it is not needed
                  any more. A user's request with kubectl parti drain is not listed here and stays.
                items:
                  type: object
                  properties:
                    memberID:
                      type: string
                      description: Id of the member, 16 hex digits.
                    intent:
                      type: string
                      description: What was asked, cordon, drain or remove.
                    before:
                      type: string
                      description: What was asked of it before, to which it returns.
              spread:
                type: object
                description: Whether the loss of one node would stop the cluster, and what the operator
                  does about it.
                properties:
                  majorityOn:
                    type: string
                    description: The node that runs a majority of the voters.
                  reason:
                    type: string
                    description: Why no voter has left it.
                  calmSince:
                    type: string
                    format: date-time
                    description: Since when nothing has prevented an eviction.
                  eviction:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    description: The operator's record of its last attempt.
                  seenNodes:
                    type: array
                    items:
                      type: string
                    description: The pods' last 16 nodes, if the operator may not read nodes.
              forcedQuorum:
                type: object
                description: The forced quorum that a user requested and that is being formed.
                properties:
                  pod:
                    type: string
                    description: Name of the pod that goes on alone.
                  podUID:
                    type: string
                    description: UID of the pod.
                  memberID:
                    type: string
                    description: Id of its member, 16 hex digits.
                  incarnation:
                    type: integer
                    format: int64
                    description: Number of quorums that were forced before.
                  since:
                    type: string
                    format: date-time
                    description: When it was ordered.
              operator:
                type: string
                description: 'The operator that works on this cluster: the namespace and the name of its
                  lease. Another one leaves it alone.'
              claimedBy:
                type: string
                description: Another operator, which asks whether the first one is still there. It takes
                  the cluster over if this stays for a minute.
              leaderlessSince:
                type: string
                format: date-time
                description: Since when the members that answer have had no leader.
              warnings:
                type: array
                items:
                  type: string
                description: What the spec asks for and will probably disappoint.
              rebalance:
                type: object
                description: Moves of partitions.
                properties:
                  state:
                    type: string
                    description: Idle, Rebalancing or Manual.
                  moved:
                    type: integer
                    format: int32
                    description: Partitions moved since it began.
                  total:
                    type: integer
                    format: int32
                    description: Partitions to move in all.
                  waiting:
                    type: integer
                    description: Partitions that would be better elsewhere and wait for a rebalance request,
                      with mode Manual.
