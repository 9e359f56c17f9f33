openapi: 3.1.0
info:
  title: parti sidecar
  version: ""  # filled in when served
  description: >-
    The HTTP API of a parti sidecar. Routes under /v1 serve only callers on loopback.
    In JSON, bytes are a string if they are UTF-8, and otherwise base64 in a field that ends with
    _base64. After a failure, send again only if Parti-Executed is "no".
paths:
  /v1/send:
    post:
      operationId: send
      summary: Send the body to the owner of a key or partition, and answer with its reply.
      parameters: &message
        - {name: key, in: query, schema: {type: string}, description: Give either key or partition.}
        - {name: partition, in: query, schema: &count {type: integer, minimum: 0}}
        - &idempotent {name: idempotent, in: query, schema: {type: boolean}}
        - &timeout {name: timeout_ms, in: query, schema: *count}
      requestBody: &bytes
        content: {application/octet-stream: {schema: {type: string, format: binary}}}
      responses:
        "200":
          description: The reply.
          headers:
            Parti-Epoch: &number_header {required: true, schema: *count}
            Parti-Partition: *number_header
          <<: *bytes
        <<: &failures
          "400": &failure {$ref: "#/components/responses/Failure"}
          "403": {$ref: "#/components/responses/NotLocal"}
          "413": *failure
          "429": *failure
          "502": *failure
          "503": *failure
          "504": *failure
  /v1/stream:
    post:
      operationId: stream
      summary: Send the body like /v1/send, and answer with the chunks of the reply.
      parameters: *message
      requestBody: *bytes
      responses:
        "200":
          description: >-
            One event for each chunk, with data or data_base64. The last event is `end`, with partition
            and epoch, or `error`, with a failure. Without either, the outcome is unknown.
          content: {text/event-stream: {}}
        "409": *failure
        <<: *failures
  /v1/send-many:
    post:
      operationId: sendMany
      summary: Send one message for each line of JSON.
      parameters: [*idempotent, *timeout]
      requestBody:
        content:
          application/x-ndjson: {}
          application/json:  # a single line
            schema:
              description: One line. Give key or partition, and data or data_base64.
              type: object
              additionalProperties: false
              properties:
                key: {type: string}
                partition: *count
                data: {description: "A string is sent as UTF-8, any other value as its JSON."}
                data_base64: {type: string, format: byte}
                headers: {type: object, additionalProperties: {type: string}}
      responses:
        "200":
          description: One reply or failure for each line, in order.
          content: {application/x-ndjson: {}}
        <<: *failures
  /v1/entities/{kind}/{method}:
    parameters:
      - {name: kind, in: path, required: true, schema: {type: string, minLength: 1}}
      - {name: method, in: path, required: true, schema: {type: string, minLength: 1}}
      - {name: key, in: query, required: true, schema: {type: string, minLength: 1}}
      - name: id
        in: query
        description: Calls with one id have one effect. The header Parti-Call-Id works too.
        schema: {type: string, minLength: 1, maxLength: 256}
      - *timeout
    post:
      operationId: callEntity
      summary: Call a method of an entity, and repeat the call until it is answered.
      parameters:
        - name: depth
          in: query
          description: How many shared methods wait for this call.
          schema: {type: integer, minimum: 0, maximum: 7}
        - name: generated
          in: query
          description: The id is random, and is not repeated after the timeout.
          schema: {type: boolean}
        - name: Last-Event-ID
          in: header
          description: >-
            With the same id and arguments, continues an event stream behind this event. If the
            turn ran again with other chunks, they come from the start, and the first has `first`.
          schema: {type: string}
        - name: Parti-Worker-Died-Ms
          in: header
          description: >-
            The last `worker_died_ms` of this stream's error events. With it, the call ends when a
            second worker dies. Only a request for an event stream reads it.
          schema: {type: string}
      requestBody:
        description: The arguments. Python entities also accept an object of named arguments.
        content: {application/json: {schema: {type: [array, object]}}}
      responses:
        "200":
          description: >-
            The result, saved once. A request that accepts text/event-stream gets one event with an
            id and `chunk` for each chunk, and last `end`, or `error` with the body of a failure.
            The header Parti-Undefined marks a null that stands for JavaScript's undefined.
          headers: &call_id {Parti-Call-Id: {required: true, schema: {type: string}}}
          content: {application/json: {schema: {}}, text/event-stream: {}}
        "404": *failure
        "409": *failure
        "422":
          description: The method raised an EntityError, and changed nothing.
          headers: *call_id
          content:
            application/json:
              schema:
                type: object
                required: [error, args]
                properties: {error: {type: string}, args: {type: array}, attributes: {type: object}}
        <<: *failures
    delete:
      operationId: cancelEntityCall
      summary: Cancel the turn that has this id.
      responses:
        "200":
          description: False if the turn had finished. Otherwise its callers get the error Cancelled.
          content: {application/json: {schema: {type: boolean}}}
        "404": *failure
        <<: *failures
  /v1/kv:
    parameters:
      - {name: key, in: query, required: true, schema: &name {type: string, minLength: 1}}
      - *timeout
    get:
      operationId: get
      summary: Read a value. /v1/kv/KEY is the same route with the key in the path.
      parameters:
        - &stale {name: stale, in: query, schema: {type: boolean}, description: Read the local copy.}
      responses:
        "200":
          description: The value.
          headers: {Parti-Revision: *number_header, Parti-Created: *number_header}
          <<: *bytes
        "404":
          description: There is no such key.
          content: {application/json: {schema: {$ref: "#/components/schemas/Message"}}}
        <<: *failures
    put:
      operationId: put
      summary: Set a value.
      parameters:
        - &if_match
          name: If-Match
          in: header
          description: The key's revision, or * if it must exist.
          schema: {type: string, pattern: '^(\*|"?[0-9]{1,15}"?)$'}
        - {name: If-None-Match, in: header, schema: {enum: ["*"]}, description: It must be absent.}
      requestBody: *bytes
      responses:
        "200": &written {$ref: "#/components/responses/Written"}
        "412": *written
        "507": *failure
        <<: *failures
    delete:
      operationId: delete
      summary: Delete a key.
      parameters: [*if_match]
      responses: {"200": *written, "404": *written, "412": *written, <<: *failures}
  /v1/range:
    get:
      operationId: range
      summary: Read a page of the keys below a prefix, in order.
      parameters:
        - &prefix {name: prefix, in: query, schema: {type: string}}
        - &after {name: after, in: query, schema: {type: string}, description: The last one read.}
        - &limit {name: limit, in: query, schema: *count, description: At most 1000.}
        - {name: keys_only, in: query, schema: {type: boolean}}
        - *stale
        - *timeout
      responses:
        "200":
          description: The page, and the revision of the store that was read.
          content:
            application/json:
              schema:
                type: object
                required: [items, more, revision]
                additionalProperties: false
                properties:
                  more: {type: boolean}
                  revision: *count
                  items:
                    type: array
                    items:
                      type: object
                      required: [revision, created]
                      additionalProperties: false
                      properties:
                        <<: &pair
                          key: *name
                          key_base64: &base64 {type: string, format: byte}
                          value: {type: string}
                          value_base64: *base64
                        revision: *count
                        created: *count
        <<: *failures
  /v1/txn:
    post:
      operationId: txn
      summary: Run `then` if all comparisons hold, and `otherwise` if not, as one change.
      parameters: [*timeout]
      requestBody:
        required: true
        content:
          application/json:
            example: {compare: [{key: a, revision: 0}], then: [{op: put, key: a, value: x}]}
            schema:
              type: object
              additionalProperties: false
              properties:
                compare:
                  type: array
                  maxItems: 64
                  items:
                    description: A key, and one of value, revision and created.
                    type: object
                    additionalProperties: false
                    properties:
                      <<: *pair
                      relation: {enum: [equal, not_equal, less, greater], default: equal}
                      revision: *count
                      created: *count
                then: &actions
                  type: array
                  maxItems: 128
                  items:
                    description: A key, and for a put its value.
                    type: object
                    required: [op]
                    additionalProperties: false
                    properties: {op: {enum: [get, put, delete]}, <<: *pair}
                otherwise: *actions
      responses:
        "200":
          description: Which branch ran, and the result of each of its actions.
          content:
            application/json:
              schema:
                type: object
                required: [succeeded, revision, results]
                additionalProperties: false
                properties:
                  succeeded: {type: boolean}
                  revision: *count
                  results:
                    type: array
                    items:
                      type: object
                      required: [found, revision]
                      additionalProperties: false
                      properties:
                        found: {type: boolean}
                        revision: *count
                        value: {type: string}
                        value_base64: *base64
        "507": *failure
        <<: *failures
  /v1/watch:
    get:
      operationId: watch
      tags: [endless]
      summary: Stream the changes below a prefix.
      parameters:
        - *prefix
        - {name: after, in: query, schema: *count, description: A revision. Default is now.}
        - {name: history, in: query, schema: {type: string}, description: From the event start.}
        - {name: Last-Event-ID, in: header, schema: {type: string}, description: Replaces both.}
      responses:
        "200":
          description: >-
            The event `start` has revision and history. Each event `changes` has the revision that
            is reached, and changes with key, revision, and value or deleted; one comes at least
            every 10 s. The event `error` holds a failure and ends the stream.
          content: &events {text/event-stream: {}}
        "410": *failure
        <<: *failures
  /v1/ownership:
    get:
      operationId: watchOwnership
      tags: [endless]
      summary: Stream the epochs and the lease of this sidecar's HTTP worker.
      responses:
        "200":
          description: >-
            Each event has valid_ms, the end of the lease, counted from before the request was sent.
            The first event, and each one after a change, also has epochs: the epoch of each owned
            partition. When the stream ends, the worker owns nothing.
          content: *events
        "409": *failure
        <<: *failures
  /v1/lock:
    get:
      operationId: showLock
      summary: Read the holder of a lock, or the leader of an election.
      parameters: &lock
        - &lock_name {name: name, in: query, required: true, schema: *name}
        - *timeout
      responses:
        "200":
          description: The state. The token is 0 if the lock is free.
          content:
            application/json:
              schema:
                type: object
                required: [held, token, waiting]
                additionalProperties: false
                properties:
                  held: {type: boolean}
                  token: *count
                  waiting: *count
                  value: {type: string}
                  value_base64: *base64
        <<: *failures
  /v1/lock/watch:
    get:
      operationId: watchLock
      tags: [endless]
      summary: Stream the state of a lock, now and after each change.
      parameters: *lock
      responses:
        "200": {description: Events `state` with the answer of /v1/lock., content: *events}
        <<: *failures
  /v1/lock/acquire:
    post:
      operationId: acquireLock
      summary: Acquire a lock in a new session. The body describes the holder.
      parameters:
        - *lock_name
        - {name: ttl_ms, in: query, schema: {type: integer, minimum: 1000, maximum: 3600000, default: 10000}}
        - {name: wait_ms, in: query, schema: {type: integer, minimum: 0, maximum: 15000, default: 0}}
        - {name: session, in: query, schema: *count, description: Continue to wait in this session.}
        - *timeout
      requestBody: *bytes
      responses:
        "200":
          description: >-
            If held, the fencing token, and valid_ms counted from before the request was sent.
            If not held and a session is named, it is still queued: ask again within its TTL, or
            release it.
          content:
            application/json:
              schema:
                type: object
                required: [held]
                additionalProperties: false
                properties: {held: {type: boolean}, session: *count, token: *count, valid_ms: *count}
        "410": *failure
        "507": *failure
        <<: *failures
  /v1/lock/renew:
    post:
      operationId: renewLock
      summary: Extend a session by its TTL. Status 410 means that the lock is lost.
      parameters:
        - &session {name: session, in: query, required: true, schema: {type: integer, minimum: 1}}
      responses:
        "200":
          description: The validity, counted from before the request was sent.
          content:
            application/json:
              schema: {type: object, required: [valid_ms], properties: {valid_ms: *count}}
        "410": *failure
        <<: *failures
  /v1/lock/release:
    post:
      operationId: releaseLock
      summary: Close a session, which releases its lock or leaves the queue.
      parameters: [*session, *timeout]
      responses:
        "200":
          description: The session is closed, or had expired.
          content: {application/json: {schema: {type: object}}}
        <<: *failures
  /v1/items:
    parameters:
      - name: set
        in: query
        required: true
        schema: {type: string, pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$"}
      - *timeout
    get:
      operationId: listItems
      summary: Read a page of a set's items, sorted by name.
      parameters: [*after, *limit]
      responses:
        "200":
          description: The page.
          content:
            application/json:
              schema:
                type: object
                required: [items, more]
                additionalProperties: false
                properties:
                  more: {type: boolean}
                  items: &items
                    type: array
                    items:
                      type: object
                      required: [name]
                      additionalProperties: false
                      properties:
                        name: *name
                        weight: {type: integer, minimum: 1, maximum: 1000000, default: 1}
                        data: {}
        <<: *failures
    post:
      operationId: changeItems
      summary: Add, replace and remove up to 128 items as one change.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties: {add: *items, remove: {type: array, items: *name}}
      responses:
        "200":
          description: How many items were new, and how many of the removed ones existed.
          content:
            application/json:
              schema:
                type: object
                required: [added, removed]
                properties: {added: *count, removed: *count}
        "409": *failure
        "507": *failure
        <<: *failures
  /startupz:
    get: {operationId: started, summary: Whether the process listens., responses: &probe {
      "200": &probed {$ref: "#/components/responses/Probe"}, "503": *probed}}
  /healthz:
    get: {operationId: healthy, summary: Whether the event loop runs., responses: *probe}
  /readyz:
    get: {operationId: ready, summary: Whether the member serves., responses: *probe}
  /handlerz:
    get:
      operationId: handlersRun
      summary: Whether the handlers return.
      parameters:
        - {name: frozen, in: query, schema: {type: boolean}, description: Also fail while the worker is frozen.}
      responses: *probe
  /metrics:
    get:
      operationId: metrics
      summary: Read the Prometheus metrics.
      responses:
        "200": {description: The metrics., content: {text/plain: {}}}
components:
  schemas:
    Message: {type: object, required: [message], properties: {message: {type: string}}}
    Failure:
      type: object
      required: [reason, executed, message]
      properties:
        reason: {type: string}
        executed: {enum: ["NO", "YES", UNKNOWN]}
        message: {type: string}
  responses:
    Failure:
      description: The request failed.
      headers:
        Parti-Reason: {required: true, schema: {type: string}}
        Parti-Executed: {required: true, schema: {enum: ["no", "yes", unknown]}}
      content: {application/json: {schema: {$ref: "#/components/schemas/Failure"}}}
    NotLocal:
      description: The caller is not on loopback, or is a page of another site.
      content: {application/json: {schema: {$ref: "#/components/schemas/Message"}}}
    Written:
      description: Whether the key was changed, and the revision.
      headers: {Parti-Revision: *number_header}
      content:
        application/json:
          schema:
            type: object
            required: [ok, revision]
            properties: {ok: {type: boolean}, revision: *count}
    Probe:
      description: The state, with the conditions that are not met.
      content:
        application/json:
          schema:
            type: object
            required: [ok, reasons]
            properties: {ok: {type: boolean}, reasons: {type: array, items: {type: string}}}
