# The file is long because it is one API with its schemas.
openapi: 3.1.0
info:
  title: Eyrie console
  version: "1"
  description: >-
    Times are milliseconds since 1970, UTC. In texts, control characters and direction marks are escaped.
    Later releases may add fields and values.
servers: [{url: /api/v1}]
security: [{}, {token: []}]

paths:
  /overview:
    get:
      summary: Whether everything is protected, with the main figures
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Overview"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /live:
    get:
      summary: Server-sent events, each with an Overview as its data, every 1 to 3 seconds
      responses:
        "200": {description: OK, content: {text/event-stream: {schema: {type: string}}}}
        default: {$ref: "#/components/responses/Problem"}
  /timeline:
    get:
      summary: Recoverable ranges, full snapshots, restores and events, merged into columns
      parameters:
        - $ref: "#/components/parameters/from_ms"
        - $ref: "#/components/parameters/to_ms"
        - $ref: "#/components/parameters/bins"
        - $ref: "#/components/parameters/find"
        - $ref: "#/components/parameters/kind"
        - $ref: "#/components/parameters/collection"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Timeline"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /events:
    get:
      summary: Events, newest first
      parameters:
        - $ref: "#/components/parameters/from_ms"
        - $ref: "#/components/parameters/to_ms"
        - $ref: "#/components/parameters/find"
        - $ref: "#/components/parameters/kind"
        - $ref: "#/components/parameters/collection"
        - $ref: "#/components/parameters/offset"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Events"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /point:
    get:
      summary: What a point in time contains, what has changed since, and the commands that restore it
      parameters:
        - $ref: "#/components/parameters/at"
        - $ref: "#/components/parameters/timeline"
        - $ref: "#/components/parameters/collection"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Point"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /collections:
    get:
      summary: Databases and collections, largest first
      parameters:
        - $ref: "#/components/parameters/at"
        - $ref: "#/components/parameters/timeline"
        - $ref: "#/components/parameters/find"
        - $ref: "#/components/parameters/offset"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Collections"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /collection:
    get:
      summary: One collection
      parameters:
        - $ref: "#/components/parameters/at"
        - $ref: "#/components/parameters/timeline"
        - $ref: "#/components/parameters/collection"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/CollectionDetails"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /keys:
    get:
      summary: The keys and prefixes one level below a prefix; with `find`, the keys that contain that text
      parameters:
        - $ref: "#/components/parameters/at"
        - $ref: "#/components/parameters/timeline"
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/prefix_hex"
        - $ref: "#/components/parameters/find"
        - $ref: "#/components/parameters/offset"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Keys"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /key:
    get:
      summary: The value of a key; null if it does not exist
      parameters:
        - $ref: "#/components/parameters/at"
        - $ref: "#/components/parameters/timeline"
        - $ref: "#/components/parameters/key"
        - $ref: "#/components/parameters/key_hex"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Key"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /key-changes:
    get:
      summary: The newest 100 archived changes of a key or a prefix
      parameters:
        - $ref: "#/components/parameters/key"
        - $ref: "#/components/parameters/key_hex"
        - $ref: "#/components/parameters/prefix"
        - $ref: "#/components/parameters/prefix_hex"
        - $ref: "#/components/parameters/find"
        - $ref: "#/components/parameters/since"
        - $ref: "#/components/parameters/until"
        - $ref: "#/components/parameters/timeline"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/KeyChanges"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /cluster:
    get:
      summary: Members, alarms, findings of `eyrie doctor`, and latencies of the last hour
      parameters:
        - $ref: "#/components/parameters/findings"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Cluster"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /jobs:
    get:
      summary: The agent's jobs and its log
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Jobs"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /jobs/{job}/{action}:
    post:
      summary: Runs, pauses, resumes or cancels a job; needs the admin token
      security: [{token: []}]
      parameters:
        - {name: job, in: path, required: true, schema: {enum: [full, reconcile, verify, verify-data, expire, drill, logical, bucket]}}
        - {name: action, in: path, required: true, schema: {enum: [run, pause, resume, cancel]}}
        - $ref: "#/components/parameters/minutes"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Jobs"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /trends:
    get:
      summary: RPO, stored size and growth over time
      parameters:
        - $ref: "#/components/parameters/period"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Trends"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /plans:
    post:
      summary: Plans an action, and changes nothing; needs the admin token
      security: [{token: []}]
      parameters:
        - $ref: "#/components/parameters/action"
        - $ref: "#/components/parameters/name"
        - $ref: "#/components/parameters/restore_at"
        - $ref: "#/components/parameters/revision"
        - $ref: "#/components/parameters/timeline"
        - $ref: "#/components/parameters/as"
        - $ref: "#/components/parameters/replace"
        - $ref: "#/components/parameters/undo_from"
        - $ref: "#/components/parameters/undo_to"
        - $ref: "#/components/parameters/inserts"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Offer"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /actions:
    get:
      summary: The actions, and their last runs with progress and results
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Actions"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /actions/{verb}:
    post:
      summary: Starts a plan, or cancels its run; needs the admin token
      description: >-
        A plan can be started once, within 15 minutes, and only while no other action runs. The action is then planned
        again. If the new plan differs, the run ends as `refused`, and changes nothing.
      security: [{token: []}]
      parameters:
        - {name: verb, in: path, required: true, schema: {enum: [run, cancel]}}
        - $ref: "#/components/parameters/plan"
      responses:
        "200": {description: OK, content: {application/json: {schema: {$ref: "#/components/schemas/Actions"}}}}
        default: {$ref: "#/components/responses/Problem"}
  /openapi.json:
    get:
      summary: This document
      responses:
        "200": {description: OK, content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Problem"}

components:
  securitySchemes:
    token: {type: http, scheme: bearer}
  responses:
    Problem:
      description: 400 invalid, 401 no valid token, 403 not allowed, 404 not found, 409 not possible now, 503 unreadable
      content: {application/json: {schema: {$ref: "#/components/schemas/Problem"}}}
  parameters:
    at: {name: at, in: query, schema: {type: string}, description: "`now` (the default), `latest`, a revision or a time"}
    timeline: {name: timeline, in: query, schema: {type: integer}, description: "The timeline of a revision"}
    from_ms: {name: from_ms, in: query, schema: {type: integer}, description: "Beginning of the period"}
    to_ms: {name: to_ms, in: query, schema: {type: integer}, description: "End of the period"}
    bins: {name: bins, in: query, schema: {type: integer}, description: "Number of columns, at most 1200"}
    find: {name: find, in: query, schema: {type: string}, description: "A part of the text or name"}
    kind: {name: kind, in: query, schema: {type: string}, description: "A kind, an action, or both, as for `backup history`"}
    collection: {name: collection, in: query, schema: {type: string}, description: "The ID of a collection"}
    offset: {name: offset, in: query, schema: {type: integer}, description: "Entries to skip; a page has 100"}
    prefix: {name: prefix, in: query, schema: {type: string}, description: "The beginning of the keys"}
    prefix_hex: {name: prefix_hex, in: query, schema: {type: string}, description: "`prefix` in hexadecimal"}
    key: {name: key, in: query, schema: {type: string}, description: "A key"}
    key_hex: {name: key_hex, in: query, schema: {type: string}, description: "`key` in hexadecimal"}
    since: {name: since, in: query, schema: {type: string}, description: "A revision, a time, or a period such as `1d`"}
    until: {name: until, in: query, schema: {type: string}, description: "A revision or a time"}
    minutes: {name: minutes, in: query, schema: {type: integer}, description: "Length of a pause, 60 by default and 1440 at most"}
    findings: {name: findings, in: query, schema: {type: boolean}, description: "If false, returns the last sample and runs no new diagnosis"}
    period: {name: period, in: query, schema: {enum: [hour, day, month, year]}, description: "By default the shortest period that has all samples, at most a month"}
    action: {name: action, in: query, required: true, schema: {$ref: "#/components/schemas/ActionName"}}
    name: {name: name, in: query, schema: {type: string}, description: "For `take-back` and `undo`: the collection, as database.name"}
    restore_at: {name: at, in: query, schema: {type: string}, description: "The point in time to restore, as `at` of `/point`; by default just before the collection's last drop"}
    revision: {name: revision, in: query, schema: {type: integer}, description: "Instead of `at`: a revision, with the writes up to the next revision"}
    as: {name: as, in: query, schema: {type: string}, description: "A new name for the restored collection"}
    replace: {name: replace, in: query, schema: {type: boolean}, description: "Replaces an existing collection, which is kept under another name"}
    undo_from: {name: from, in: query, schema: {type: string}, description: "For `undo`: the start of the period"}
    undo_to: {name: to, in: query, schema: {type: string}, description: "For `undo`: the end of the period; a time without a fraction includes that entire second"}
    inserts: {name: inserts, in: query, schema: {type: boolean}, description: "Also removes the rows that were added in the period"}
    plan: {name: plan, in: query, required: true, schema: {type: string}, description: "The ID of a plan"}
  schemas:
    Problem:
      type: object
      required: [error, next]
      properties:
        error: {type: string, description: What failed}
        next: {type: string, description: What to do}
    Overview:
      type: object
      required: [now_ms, role, protection, alarms, status, rpo_ms, rows_rpo_ms, metadata_rpo_ms, has_rows, unflushed, queue_note, recoverable_revision, oldest_ms, verification, drill, archive, replicas, cluster, jobs, actions, latest_event, events_added]
      properties:
        now_ms: {type: integer, description: The server's clock}
        role: {enum: [reader, admin]}
        protection: {$ref: "#/components/schemas/Protection"}
        alarms: {type: array, items: {$ref: "#/components/schemas/Protection"}, description: "The worst alarm comes first, and is also in `protection`"}
        status: {$ref: "#/components/schemas/Status"}
        rpo_ms: {type: [integer, "null"], description: "`rows_rpo_ms`, or `metadata_rpo_ms` if that is null"}
        rows_rpo_ms: {type: [integer, "null"], description: Period of inserts and deletes that a restore would lose; null if not known}
        metadata_rpo_ms: {type: [integer, "null"], description: Period of metadata changes that a restore would lose; null if nothing can be restored}
        has_rows: {type: boolean, description: Whether the archive has the objects of a Milvus}
        unflushed: {type: array, items: {$ref: "#/components/schemas/Unflushed"}}
        queue_note: {type: [string, "null"], description: Since when deletes may be only in Milvus's message queue}
        recoverable_revision: {type: [integer, "null"]}
        oldest_ms: {type: [integer, "null"], description: The oldest point in time}
        verification: {oneOf: [{$ref: "#/components/schemas/Verification"}, {type: "null"}]}
        drill: {oneOf: [{$ref: "#/components/schemas/Drill"}, {type: "null"}]}
        archive: {oneOf: [{$ref: "#/components/schemas/Storage"}, {type: "null"}]}
        replicas: {type: array, items: {$ref: "#/components/schemas/Replica"}}
        cluster: {oneOf: [{$ref: "#/components/schemas/ClusterSummary"}, {type: "null"}]}
        jobs: {oneOf: [{$ref: "#/components/schemas/JobsSummary"}, {type: "null"}]}
        actions: {$ref: "#/components/schemas/ActionsSummary"}
        latest_event: {oneOf: [{$ref: "#/components/schemas/Event"}, {type: "null"}]}
        events_added: {type: integer, description: Grows with each event}
    Protection:
      type: object
      required: [level, state, sentence, advice, command]
      properties:
        level: {enum: [ok, warning, critical]}
        state:
          enum: [protected, unflushed, unverified, logical_incomplete, replica_job_failed, replica_damaged, replica_behind,
            rows_behind, flush_failed, queue_not_archived, metadata_only, not_locked, history_damaged,
            source_lost_data, job_failed, jobs_late, cluster_critical, drill_failed, behind, never_backed_up,
            milvus_moved, rows_stored_wrongly, collection_unnamed, source_emptied,
            restore_incomplete, restore_unverified, writes_lost, queue_gap, key_unknown, not_understood,
            source_unreachable, stopped, objects_missing, bucket_damaged, damaged, archive_unreachable, archive_emptied]
        sentence: {type: string}
        advice: {type: [string, "null"]}
        command: {type: [string, "null"]}
    Status:
      type: object
      description: What `eyrie status --output json` prints
      required: [ok, headline, answers, findings, warnings, lines, rows_rpo_ms, metadata_rpo_ms, reach, restore_time_ms, tested_at_ms, milvus_releases, release_tested, archive, replicas, agent, notified]
      properties:
        ok: {type: boolean, description: Whether all three answers are yes}
        headline: {type: string}
        answers: {$ref: "#/components/schemas/Answers"}
        findings: {type: array, items: {$ref: "#/components/schemas/OpenFinding"}}
        warnings: {type: array, items: {$ref: "#/components/schemas/StatusWarning"}, description: Standing risks}
        lines: {type: array, items: {$ref: "#/components/schemas/StatusLine"}, description: The answers and the figures in words}
        rows_rpo_ms: {type: [integer, "null"]}
        metadata_rpo_ms: {type: [integer, "null"]}
        reach: {oneOf: [{$ref: "#/components/schemas/Reach"}, {type: "null"}]}
        restore_time_ms: {type: [integer, "null"], description: An estimate}
        tested_at_ms: {type: [integer, "null"]}
        milvus_releases: {type: array, items: {type: string}, description: The releases that Milvus runs}
        release_tested: {type: [boolean, "null"], description: Whether the last drill has restored a point of these releases}
        archive: {type: string}
        replicas: {type: array, items: {$ref: "#/components/schemas/ReplicaCopy"}}
        agent: {enum: [running, stopped, unknown]}
        notified: {type: array, items: {type: string}}
    Answers:
      type: object
      required: [restore, history, milvus]
      properties:
        restore: {enum: ["yes", "no", unknown], description: "Can the newest point in time be restored?"}
        history: {enum: ["yes", "no", unknown], description: "Are history and replicas intact?"}
        milvus: {enum: ["yes", "no", unknown], description: "Is Milvus well?"}
    OpenFinding:
      type: object
      required: [code, question, answer, subject, depth, sentence, next]
      properties:
        code: {type: string}
        question: {enum: [restore, history, milvus]}
        answer: {enum: ["no", unknown]}
        subject: {$ref: "#/components/schemas/FindingSubject"}
        depth: {enum: [catalog, lookup, verification, drill]}
        sentence: {type: string}
        next: {type: string}
    FindingSubject:
      type: object
      required: [kind]
      properties:
        kind: {enum: [archive, files, keys, newest_point, point, replica, store, bucket, queue, milvus]}
        revision: {type: integer}
        name: {type: string}
    StatusWarning:
      type: object
      required: [sentence, next]
      properties:
        sentence: {type: string}
        next: {type: string}
    StatusLine:
      type: object
      required: [label, text]
      properties:
        label: {type: string}
        text: {type: string}
    Reach:
      type: object
      required: [continuous_since_ms, oldest_ms]
      properties:
        continuous_since_ms: {type: [integer, "null"], description: Every later time can be restored}
        oldest_ms: {type: integer}
    ReplicaCopy:
      type: object
      required: [name, address, behind_ms]
      properties:
        name: {type: string}
        address: {type: string}
        behind_ms: {type: [integer, "null"]}
    Unflushed:
      type: object
      required: [id, name, behind_ms]
      properties:
        id: {type: string}
        name: {type: string, description: "The collection; its ID if the archive is encrypted"}
        behind_ms: {type: integer, description: Period of its writes that are only in Milvus's message queue}
    Replica:
      type: object
      description: Values are null until the agent of this console has copied to the replica
      required: [name, address, behind_ms, recoverable_revision, rows_rpo_ms, metadata_rpo_ms, verified_at_ms, damaged_files, copied_bytes, failure, has_alarm]
      properties:
        name: {type: string}
        address: {type: string}
        behind_ms: {type: [integer, "null"], description: The replica has everything that the archive had this long ago}
        recoverable_revision: {type: [integer, "null"]}
        rows_rpo_ms: {type: [integer, "null"]}
        metadata_rpo_ms: {type: [integer, "null"]}
        verified_at_ms: {type: [integer, "null"]}
        damaged_files: {type: integer}
        copied_bytes: {type: integer, description: Since the agent started}
        failure: {type: [string, "null"], description: Why the last copy failed}
        has_alarm: {type: boolean}
    Verification:
      type: object
      required: [at_ms, ok, depth]
      properties:
        at_ms: {type: integer}
        ok: {type: boolean}
        depth: {enum: [structure, sample, data]}
    Drill:
      type: object
      required: [at_ms, ok, rto_ms]
      properties:
        at_ms: {type: integer}
        ok: {type: boolean}
        rto_ms: {type: [integer, "null"], description: "Estimated time of a restore with its objects; null if the restored metadata store did not respond"}
    Storage:
      type: object
      required: [address, encrypted, keys, objects, stored_bytes]
      properties:
        address: {type: string}
        encrypted: {type: boolean, description: Whether all data of the newest point in time is encrypted}
        keys: {type: [string, "null"], description: "The private keys that a restore needs, and which data is not encrypted"}
        objects: {type: integer}
        stored_bytes: {type: integer}
    ClusterSummary:
      type: object
      required: [members, responding, leader, alarms]
      properties:
        members: {type: integer}
        responding: {type: integer}
        leader: {type: [string, "null"]}
        alarms: {type: array, items: {type: string}}
    JobsSummary:
      type: object
      required: [running, failing, version]
      properties:
        running: {type: [string, "null"]}
        failing: {type: array, items: {type: string}}
        version: {type: integer, description: Grows with each change of the jobs}
    Timeline:
      type: object
      required: [from_ms, to_ms, ranges, fulls, restores, events, drops]
      properties:
        from_ms: {type: integer}
        to_ms: {type: integer}
        ranges: {type: array, items: {$ref: "#/components/schemas/Range"}}
        fulls: {type: array, items: {$ref: "#/components/schemas/Mark"}}
        restores: {type: array, items: {$ref: "#/components/schemas/Mark"}}
        events: {type: array, items: {$ref: "#/components/schemas/Mark"}}
        drops: {type: array, items: {$ref: "#/components/schemas/Mark"}}
    Range:
      type: object
      required: [from_ms, to_ms, state, timeline, revisions, cause]
      properties:
        from_ms: {type: integer}
        to_ms: {type: integer}
        state: {enum: [recoverable, expired, metadata_only, gap]}
        timeline: {type: integer}
        revisions: {type: array, items: {type: [integer, "null"]}, description: First and last}
        cause: {type: [string, "null"]}
    Mark:
      type: object
      required: [at_ms, count]
      properties:
        at_ms: {type: integer, description: The time of the first entry in this column}
        count: {type: integer}
    Events:
      type: object
      required: [events, more, added, complete, problem]
      properties:
        events: {type: array, items: {$ref: "#/components/schemas/Event"}}
        more: {type: boolean}
        added: {type: integer}
        complete: {type: boolean, description: Whether all history has been read}
        problem: {oneOf: [{$ref: "#/components/schemas/Problem"}, {type: "null"}]}
    Event:
      type: object
      required: [timeline, revision, at_ms, before_revision, kind, action, text, collection]
      properties:
        timeline: {type: integer}
        revision: {type: integer}
        at_ms: {type: integer}
        before_revision: {type: [integer, "null"], description: The revision just before the event}
        before_time: {type: string, description: "For inserts and deletes of the row log: the time just before the event"}
        kind: {type: string}
        action: {type: string}
        text: {type: string}
        collection: {oneOf: [{$ref: "#/components/schemas/CollectionName"}, {type: "null"}]}
    CollectionName:
      type: object
      required: [id, name]
      properties:
        id: {type: string}
        name: {type: string, description: As database.name}
    Point:
      type: object
      required: [timeline, revision, at, verdict, has_objects, missing, keys, cautions, collection, content, problem, steps]
      properties:
        timeline: {type: integer}
        revision: {type: integer}
        at: {type: string, description: "With `timeline`, selects this point again, with the same rows"}
        verdict: {enum: [complete, metadata_only, objects_pending, objects_missing, lost]}
        keys: {type: string, description: "The private keys that a restore needs, and which data is not encrypted"}
        cautions: {type: array, items: {type: string}, description: "An uncertain time, and unflushed rows"}
        collection: {type: [string, "null"], description: "The requested collection as database.name, if it exists then"}
        has_objects: {type: boolean}
        missing: {type: [string, "null"], description: Why objects are missing}
        content: {oneOf: [{$ref: "#/components/schemas/Content"}, {type: "null"}]}
        problem: {oneOf: [{$ref: "#/components/schemas/Problem"}, {type: "null"}]}
        steps: {type: array, items: {$ref: "#/components/schemas/Step"}}
    Content:
      type: object
      required: [at_ms, has_milvus, totals, compared_with, difference_count, differences]
      properties:
        at_ms: {type: integer}
        has_milvus: {type: boolean}
        totals: {$ref: "#/components/schemas/Totals"}
        compared_with: {$ref: "#/components/schemas/ReadAt"}
        difference_count: {type: integer}
        differences: {type: array, items: {type: string}, description: The first thousand}
    Step:
      type: object
      required: [id, purpose, command]
      properties:
        id: {enum: [open, milvus, move, plan, restore]}
        purpose: {type: string}
        command: {type: string, description: Quoted for bash and zsh}
    ReadAt:
      type: object
      required: [revision, at_ms, timeline]
      properties:
        revision: {type: integer}
        at_ms: {type: integer}
        timeline: {type: [integer, "null"], description: Null for the live source}
    Totals:
      type: object
      required: [collections, rows, bytes]
      properties:
        collections: {type: integer}
        rows: {type: integer}
        bytes: {type: [integer, "null"], description: Null if Milvus's metadata has no sizes}
    Collections:
      type: object
      required: [read, roots, databases, totals, collections, more]
      properties:
        read: {$ref: "#/components/schemas/ReadAt"}
        roots: {type: array, items: {type: string}}
        databases: {type: array, items: {type: string}}
        totals: {$ref: "#/components/schemas/Totals"}
        collections: {type: array, items: {$ref: "#/components/schemas/Collection"}}
        more: {type: boolean}
    Collection:
      type: object
      required: [id, root, database, name, loaded, rows, deletes, bytes, segments, indexes]
      properties:
        id: {type: string}
        root: {type: string}
        database: {type: string}
        name: {type: string}
        loaded: {type: boolean}
        rows: {type: integer, description: Flushed rows before deletes}
        deletes: {type: integer, description: Not compacted yet}
        bytes: {type: [integer, "null"], description: Size of its logs; null if not known}
        segments: {type: integer}
        indexes: {type: integer}
    CollectionDetails:
      type: object
      required: [read, collection, fields, partitions, indexes, aliases, segments]
      properties:
        read: {$ref: "#/components/schemas/ReadAt"}
        collection: {$ref: "#/components/schemas/Collection"}
        fields: {type: array, items: {$ref: "#/components/schemas/Part"}}
        partitions: {type: array, items: {$ref: "#/components/schemas/Part"}}
        indexes: {type: array, items: {$ref: "#/components/schemas/Part"}}
        aliases: {type: array, items: {type: string}}
        segments: {type: array, items: {$ref: "#/components/schemas/Segment"}}
    Part:
      type: object
      required: [name, detail]
      properties:
        name: {type: string}
        detail: {type: string}
    Segment:
      type: object
      required: [id, state, rows, bytes]
      properties:
        id: {type: string}
        state: {type: string}
        rows: {type: integer}
        bytes: {type: [integer, "null"], description: Null if not known}
    Keys:
      type: object
      required: [read, prefix, count, partial, entries, more]
      properties:
        read: {$ref: "#/components/schemas/ReadAt"}
        prefix: {$ref: "#/components/schemas/KeyName"}
        count: {type: integer}
        partial: {type: boolean, description: Whether there were too many keys to count}
        entries: {type: array, items: {$ref: "#/components/schemas/KeyEntry"}}
        more: {type: boolean}
    KeyEntry:
      type: object
      required: [key, is_prefix, count, bytes]
      properties:
        key: {$ref: "#/components/schemas/KeyName"}
        is_prefix: {type: boolean}
        count: {type: integer}
        bytes: {type: integer}
    KeyName:
      type: object
      required: [text, hex]
      properties:
        text: {type: string}
        hex: {type: string, description: The exact bytes}
    Key:
      type: object
      required: [read, key, value]
      properties:
        read: {$ref: "#/components/schemas/ReadAt"}
        key: {$ref: "#/components/schemas/KeyName"}
        value: {oneOf: [{$ref: "#/components/schemas/Value"}, {type: "null"}]}
    Value:
      type: object
      required: [format, text, hex, bytes, cut]
      properties:
        format: {enum: [milvus, json, text, hex, hidden]}
        text: {type: string}
        hex: {type: string}
        bytes: {type: integer}
        cut: {type: boolean, description: Whether the value is truncated}
    KeyChanges:
      type: object
      required: [count, changes]
      properties:
        count: {type: integer}
        changes: {type: array, items: {$ref: "#/components/schemas/KeyChange"}}
    KeyChange:
      type: object
      required: [read, exact, key, value, note]
      properties:
        read: {$ref: "#/components/schemas/ReadAt"}
        exact: {type: boolean, description: False if the change happened before this revision}
        key: {oneOf: [{$ref: "#/components/schemas/KeyName"}, {type: "null"}]}
        value: {oneOf: [{$ref: "#/components/schemas/Value"}, {type: "null"}]}
        note: {type: [string, "null"], description: Describes a gap or a restore}
    Cluster:
      type: object
      required: [members, alarms, findings, samples]
      properties:
        members: {type: array, items: {$ref: "#/components/schemas/Member"}}
        alarms: {type: array, items: {type: string}}
        findings: {type: array, items: {$ref: "#/components/schemas/Finding"}}
        samples: {type: array, items: {$ref: "#/components/schemas/Sample"}}
    Member:
      type: object
      required: [name, endpoint, role, version, revision, database_bytes, quota_bytes]
      properties:
        name: {type: string}
        endpoint: {type: string}
        role: {type: string}
        version: {type: [string, "null"]}
        revision: {type: [integer, "null"]}
        database_bytes: {type: [integer, "null"]}
        quota_bytes: {type: [integer, "null"]}
    Finding:
      type: object
      required: [severity, about, what, next]
      properties:
        severity: {enum: [note, warning, critical]}
        about: {type: string}
        what: {type: string}
        next: {type: string}
    Sample:
      type: object
      required: [at_ms, member, of, p50_ms, p99_ms]
      properties:
        at_ms: {type: integer}
        member: {type: string}
        of: {enum: [request, sync, commit]}
        p50_ms: {type: number}
        p99_ms: {type: number}
    Jobs:
      type: object
      required: [following, objects_waiting, time_zone, jobs, log]
      properties:
        following: {type: boolean, description: Whether the continuous backup runs}
        objects_waiting: {type: integer}
        time_zone: {enum: [utc, local]}
        jobs: {type: array, items: {$ref: "#/components/schemas/Job"}}
        log: {type: array, items: {$ref: "#/components/schemas/LogLine"}}
    Job:
      type: object
      required: [name, description, schedule, schedule_text, last, next_ms, late, requested, paused_until_ms, can_run, can_cancel, running]
      properties:
        name: {enum: [full, reconcile, verify, verify-data, expire, drill, logical, bucket]}
        description: {type: string, description: What the job does}
        schedule: {type: string}
        schedule_text: {type: string, description: The schedule in words}
        last: {$ref: "#/components/schemas/JobResult"}
        next_ms: {type: [integer, "null"]}
        late: {type: boolean}
        requested: {type: boolean}
        paused_until_ms: {type: [integer, "null"]}
        can_run: {type: boolean, description: Whether the job has the settings that it needs}
        can_cancel: {type: boolean}
        running: {oneOf: [{$ref: "#/components/schemas/JobProgress"}, {type: "null"}]}
    JobResult:
      type: object
      required: [result, last_run_ms, last_success_ms, detail]
      properties:
        result: {enum: [never, ok, damaged, failed, unknown]}
        last_run_ms: {type: [integer, "null"]}
        last_success_ms: {type: [integer, "null"]}
        detail: {type: [string, "null"]}
        is_retried: {type: boolean, description: The last run ended before it had a result}
        bucket_damage:
          type: object
          description: What the job `bucket` has found, until a check no longer finds it
          required: [files, collections, sentence]
          properties: {files: {type: integer}, collections: {type: integer}, sentence: {type: string}}
    JobProgress:
      type: object
      required: [began_ms, step, step_began_ms, done, total, unit, cancelled]
      properties:
        began_ms: {type: integer}
        step: {type: string}
        step_began_ms: {type: integer}
        done: {type: integer}
        total: {type: integer, description: 0 if unknown}
        unit: {enum: [bytes, files]}
        cancelled: {type: boolean}
    LogLine:
      type: object
      required: [at_ms, job, warning, text]
      properties:
        at_ms: {type: integer}
        job: {type: [string, "null"], description: The job that was running}
        warning: {type: boolean}
        text: {type: string}
    Trends:
      type: object
      required: [period, from_ms, to_ms, interval_ms, intervals, not_saved]
      properties:
        period: {enum: [hour, day, month, year]}
        from_ms: {type: integer}
        to_ms: {type: integer}
        interval_ms: {type: integer}
        intervals: {type: array, items: {$ref: "#/components/schemas/Interval"}, description: "Oldest first; those without samples are left out"}
        not_saved: {type: [string, "null"], description: Why a restart would lose the history}
    Interval:
      type: object
      description: A figure is null if it was unknown in every sample.
      required: [from_ms, rows_rpo_ms, metadata_rpo_ms, stored_bytes, growth_bytes, partial]
      properties:
        from_ms: {type: integer}
        rows_rpo_ms: {type: [integer, "null"], description: The largest sample}
        metadata_rpo_ms: {type: [integer, "null"], description: The largest sample}
        stored_bytes: {type: [integer, "null"], description: The last sample}
        growth_bytes: {type: [integer, "null"], description: The change of the stored size while it was measured}
        partial: {type: boolean, description: "A part of the interval was not measured, or a figure was unknown"}
    ActionName: {enum: [take-back, heal, drill, undo]}
    ActionsSummary:
      type: object
      required: [running, version]
      properties:
        running: {type: [string, "null"], description: The title of the action that runs}
        version: {type: integer, description: Grows with each change of the actions}
    Actions:
      type: object
      required: [actions, runs]
      properties:
        actions: {type: array, items: {$ref: "#/components/schemas/Action"}}
        runs: {type: array, items: {$ref: "#/components/schemas/Run"}, description: "The last ten, newest first"}
    Action:
      type: object
      required: [name, needs]
      properties:
        name: {$ref: "#/components/schemas/ActionName"}
        needs: {type: [string, "null"], description: What to set before the action can be planned}
    Offer:
      type: object
      required: [id, plan]
      properties:
        id: {type: [string, "null"], description: Starts the plan; null if there is nothing to do}
        plan: {$ref: "#/components/schemas/Plan"}
    Plan:
      type: object
      required: [action, title, lines, warnings]
      properties:
        action: {$ref: "#/components/schemas/ActionName"}
        title: {type: string}
        lines: {type: array, items: {type: string}}
        warnings: {type: array, items: {type: string}}
    Run:
      type: object
      required: [id, plan, state, began_ms, ended_ms, step, done_bytes, total_bytes, warnings, result]
      properties:
        id: {type: string, description: The ID of the run's plan}
        plan: {$ref: "#/components/schemas/Plan"}
        state: {enum: [running, stopping, succeeded, incomplete, failed, refused, cancelled, interrupted]}
        began_ms: {type: integer}
        ended_ms: {type: [integer, "null"], description: "Null while it runs, and if it was interrupted"}
        step: {type: string}
        done_bytes: {type: integer}
        total_bytes: {type: integer, description: 0 if unknown}
        warnings: {type: array, items: {type: string}}
        result: {type: array, items: {type: string}}
