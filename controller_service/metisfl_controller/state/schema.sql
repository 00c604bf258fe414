-- Creates missing tables, so a new table only has to be added here. For other changes, see `metisfl.formats`.

-- `federation` always has one row. A model is committed when its row in `versions` is.
CREATE TABLE IF NOT EXISTS federation (
  id                INTEGER PRIMARY KEY CHECK (id = 1),
  uid               TEXT NOT NULL,
  name              TEXT NOT NULL,
  incarnation       INTEGER NOT NULL,
  layout            BLOB,
  started_at        REAL,
  state             TEXT NOT NULL DEFAULT '',
  reason            TEXT NOT NULL DEFAULT '',
  message           TEXT NOT NULL DEFAULT '',
  completed_at      REAL,
  published_version INTEGER
);

-- The fault that has stopped the run at this time, or NULL if it has ended without one: see `state/faults.py`.
CREATE TABLE IF NOT EXISTS stopped_by (
  id           INTEGER PRIMARY KEY CHECK (id = 1),
  fault        TEXT,
  completed_at REAL
);

-- The values of spec.accept.
CREATE TABLE IF NOT EXISTS accepted_faults (
  fault TEXT PRIMARY KEY
);

-- The federations that had this state before, oldest first. Learners find their own state by these.
CREATE TABLE IF NOT EXISTS earlier_uids (
  id  INTEGER PRIMARY KEY,
  uid TEXT NOT NULL
);

CREATE TABLE IF NOT EXISTS versions (
  version    INTEGER PRIMARY KEY,
  file       TEXT NOT NULL,
  sha256     TEXT NOT NULL,
  bytes      INTEGER NOT NULL,
  created_at REAL NOT NULL,
  stored     INTEGER NOT NULL DEFAULT 1
);

-- Each round looks for the few stored versions. A query needs the term `stored` itself to use this.
CREATE INDEX IF NOT EXISTS stored_versions ON versions (version) WHERE stored;

-- State of the aggregation rule for the newest version or, if the rule instructs learners, for each stored one.
CREATE TABLE IF NOT EXISTS rule_states (
  version INTEGER PRIMARY KEY REFERENCES versions (version),
  file    TEXT NOT NULL,
  sha256  TEXT NOT NULL
);

-- The named models of the stored versions: see `state/named_models.py`. The last two columns are those of `published`.
CREATE TABLE IF NOT EXISTS named_models (
  version          INTEGER NOT NULL REFERENCES versions (version),
  name             TEXT NOT NULL,
  sha256           TEXT NOT NULL,
  bytes            INTEGER NOT NULL,
  published_sha256 TEXT,
  published_bytes  INTEGER,
  PRIMARY KEY (version, name)
);

-- Times are seconds since the epoch, UTC.
CREATE TABLE IF NOT EXISTS rounds (
  number            INTEGER PRIMARY KEY,
  version           INTEGER NOT NULL REFERENCES versions (version),
  started_at        REAL NOT NULL,
  ended_at          REAL NOT NULL,
  attempts          INTEGER NOT NULL,
  train_seconds     REAL NOT NULL,
  aggregate_seconds REAL NOT NULL,
  commit_seconds    REAL NOT NULL,
  bytes_received    INTEGER NOT NULL,
  bytes_sent        INTEGER NOT NULL
);

CREATE TABLE IF NOT EXISTS participants (
  round    INTEGER NOT NULL REFERENCES rounds (number),
  learner  TEXT NOT NULL,
  standing TEXT NOT NULL CHECK (standing IN ('contributed', 'lost')),
  examples INTEGER NOT NULL DEFAULT 0,
  batches  INTEGER NOT NULL DEFAULT 0,
  seconds  REAL NOT NULL DEFAULT 0,
  metrics  TEXT NOT NULL DEFAULT '{}',
  PRIMARY KEY (round, learner)
);

-- Topology Swarm: the learner that has merged a round's updates.
CREATE TABLE IF NOT EXISTS mergers (
  round   INTEGER PRIMARY KEY,
  learner TEXT NOT NULL
);

-- In a group behind a site's aggregator: the number of different examples in the steps of a round's contributors.
CREATE TABLE IF NOT EXISTS used_examples (
  round    INTEGER NOT NULL,
  learner  TEXT NOT NULL,
  examples INTEGER NOT NULL,
  PRIMARY KEY (round, learner)
);

-- The means of a round's training metrics, if they do not follow from `participants`: a learner's own metrics may not be
-- stored, or cover only some of its examples.
CREATE TABLE IF NOT EXISTS training_means (
  round    INTEGER NOT NULL,
  name     TEXT NOT NULL,
  value    REAL NOT NULL,
  examples INTEGER NOT NULL,
  PRIMARY KEY (round, name)
);

-- Tasks whose results are in a version. With protocol Asynchronous, a learner can have several in one version.
CREATE TABLE IF NOT EXISTS tasks (
  id      TEXT PRIMARY KEY,
  version INTEGER NOT NULL REFERENCES versions (version)
);

CREATE INDEX IF NOT EXISTS tasks_by_version ON tasks (version);

-- With protocol Asynchronous: the weight and the scale with which a task's result has entered its version.
CREATE TABLE IF NOT EXISTS task_weights (
  version INTEGER NOT NULL,
  task    TEXT NOT NULL,
  weight  REAL NOT NULL,
  scale   REAL NOT NULL,
  PRIMARY KEY (version, task)
) WITHOUT ROWID;

-- The learners that train, as they were last seen before the end of the run: see `state/members.py`.
CREATE TABLE IF NOT EXISTS members (
  learner       TEXT PRIMARY KEY,
  examples      INTEGER NOT NULL,
  is_aggregator INTEGER NOT NULL,
  is_away       INTEGER NOT NULL,
  has_left      INTEGER NOT NULL
);

-- The groups with which a federation began to train, as a JSON list. Later ones are invited.
CREATE TABLE IF NOT EXISTS first_groups (
  uid   TEXT PRIMARY KEY,
  names TEXT NOT NULL
);

-- Since when a member is away, in seconds since the epoch, or 0.
CREATE TABLE IF NOT EXISTS absences (
  learner TEXT PRIMARY KEY,
  since   REAL NOT NULL
);

-- The last size of its data that a learner or an evaluator has reported: see `state/data_sizes.py`.
CREATE TABLE IF NOT EXISTS data_sizes (
  learner        TEXT PRIMARY KEY,
  train_examples INTEGER NOT NULL,
  test_examples  INTEGER NOT NULL,
  usable_rows    INTEGER,
  partitions     INTEGER
);

-- This extends `data_sizes`.
CREATE TABLE IF NOT EXISTS dropped_rows (
  learner             TEXT PRIMARY KEY,
  rows_without_target INTEGER
);

-- This has version 0 if that has a learner's initial weights, which are never the best version. Runs that began up to
-- release 0.10.0 have no row, and keep their result.
CREATE TABLE IF NOT EXISTS untrained (
  version INTEGER PRIMARY KEY CHECK (version = 0)
);

-- This has a row once a learner has reported personal tensors, which the global model lacks.
CREATE TABLE IF NOT EXISTS personal_tensors (
  id INTEGER PRIMARY KEY CHECK (id = 1)
);

-- Metrics of versions. Only conclusive ones can end the federation.
CREATE TABLE IF NOT EXISTS evaluations (
  version    INTEGER NOT NULL REFERENCES versions (version),
  source     TEXT NOT NULL CHECK (source IN ('Learners', 'Evaluators')),
  name       TEXT NOT NULL,
  value      REAL NOT NULL,
  examples   INTEGER NOT NULL,
  conclusive INTEGER NOT NULL,
  PRIMARY KEY (version, source, name)
);

-- Who has evaluated a version, as JSON: see `state/panels.py`.
CREATE TABLE IF NOT EXISTS panels (
  version INTEGER NOT NULL,
  source  TEXT NOT NULL,
  panel   TEXT NOT NULL,
  PRIMARY KEY (version, source)
);

-- The votes on versions that masked totals cannot compare: see `rounds/values/votes.py`.
CREATE TABLE IF NOT EXISTS votes (
  version  INTEGER PRIMARY KEY,
  rival    INTEGER,
  metric   TEXT NOT NULL,
  maximise INTEGER NOT NULL,
  voters   INTEGER NOT NULL,
  better   INTEGER NOT NULL,
  worse    INTEGER NOT NULL
);

-- Versions that were the best before the panel changed: see `state/earlier_results.py`.
CREATE TABLE IF NOT EXISTS earlier_results (
  version INTEGER NOT NULL,
  source  TEXT NOT NULL,
  pending INTEGER NOT NULL,
  sizes   TEXT,
  PRIMARY KEY (version, source)
);

-- The totals behind pooled metrics, as a JSON list of rows. The sums of single learners are not stored.
CREATE TABLE IF NOT EXISTS metric_totals (
  version  INTEGER NOT NULL REFERENCES versions (version),
  source   TEXT NOT NULL,
  name     TEXT NOT NULL,
  sums     TEXT NOT NULL,
  examples INTEGER NOT NULL,
  PRIMARY KEY (version, source, name)
);

-- The metrics in `evaluations` that are means over tokens. `tokens` is 0 if the sites are weighted by their examples.
CREATE TABLE IF NOT EXISTS metric_tokens (
  version INTEGER NOT NULL REFERENCES versions (version),
  source  TEXT NOT NULL,
  name    TEXT NOT NULL,
  tokens  INTEGER NOT NULL,
  PRIMARY KEY (version, source, name)
);

-- The metrics whose counts sites have kept back, as JSON: see `state/metric_details.py`.
CREATE TABLE IF NOT EXISTS metric_details (
  version INTEGER NOT NULL REFERENCES versions (version),
  source  TEXT NOT NULL,
  details TEXT NOT NULL,
  PRIMARY KEY (version, source)
);

-- What learners have sent for a version's validation, and the result's document: see `state/validations.py`.
CREATE TABLE IF NOT EXISTS validations (
  version  INTEGER NOT NULL REFERENCES versions (version),
  source   TEXT NOT NULL,
  parts    TEXT NOT NULL,
  sums     BLOB,
  document TEXT,
  PRIMARY KEY (version, source)
);

-- Each learner's metrics of a version on its held-out examples, and those of the model that was trained on its data only.
-- Learners can opt out.
CREATE TABLE IF NOT EXISTS learner_evaluations (
  version  INTEGER NOT NULL REFERENCES versions (version),
  learner  TEXT NOT NULL,
  examples INTEGER NOT NULL,
  metrics  TEXT NOT NULL,
  baseline TEXT NOT NULL,
  PRIMARY KEY (version, learner)
) WITHOUT ROWID;

-- This extends `learner_evaluations`, if the metrics are those of a named model.
CREATE TABLE IF NOT EXISTS evaluated_models (
  version INTEGER NOT NULL,
  learner TEXT NOT NULL,
  model   TEXT NOT NULL,
  PRIMARY KEY (version, learner)
) WITHOUT ROWID;

-- The release of MetisFL that started last. Other releases name it if they cannot read the state.
CREATE TABLE IF NOT EXISTS release (
  id   INTEGER PRIMARY KEY CHECK (id = 1),
  name TEXT NOT NULL
);

-- Secure aggregation: the sum whose masks are being removed. It is stored in a separate file. sha256 is empty if that
-- was discarded to repeat the round.
CREATE TABLE IF NOT EXISTS masked_sums (
  id          INTEGER PRIMARY KEY CHECK (id = 1),
  sha256      TEXT NOT NULL,
  description TEXT NOT NULL
);

-- The list of warnings, oldest first.
CREATE TABLE IF NOT EXISTS warnings (
  reason     TEXT NOT NULL,
  learner    TEXT NOT NULL,
  message    TEXT NOT NULL,
  rounds     INTEGER NOT NULL,
  last_round INTEGER NOT NULL
);

-- The Federation's fixed fields as JSON: see `metisfl.federation.fixed_fields`.
CREATE TABLE IF NOT EXISTS fixed_fields (
  path  TEXT PRIMARY KEY,
  value TEXT NOT NULL
);

-- Differential privacy: what had been spent when a version was committed, or has been since the last one. Versions
-- that spent nothing more have no row. divergences: JSON, see `metisfl.differential_privacy.accountant`.
CREATE TABLE IF NOT EXISTS privacy_spent (
  version     INTEGER PRIMARY KEY,
  epsilon     REAL NOT NULL,
  divergences TEXT NOT NULL,
  renyi_order REAL  -- at which the controller enforces the budget; NULL if the learners do
);

-- The partition plan of the last start, as JSON: see `metisfl.federation.partitions`.
CREATE TABLE IF NOT EXISTS partition_plan (
  id   INTEGER PRIMARY KEY CHECK (id = 1),
  plan TEXT NOT NULL
);

-- How the sources of data were divided at the last start, as JSON: see `metisfl.federation.sources`.
CREATE TABLE IF NOT EXISTS source_division (
  id       INTEGER PRIMARY KEY CHECK (id = 1),
  division TEXT NOT NULL
);

-- How long the federation has been active, see termination.maxActiveSeconds.
CREATE TABLE IF NOT EXISTS active_time (
  id      INTEGER PRIMARY KEY CHECK (id = 1),
  seconds REAL NOT NULL
);

-- The learners' code, by the first round that it trained. sha256 is empty if the code is unknown.
CREATE TABLE IF NOT EXISTS sources (
  first_round INTEGER PRIMARY KEY,
  sha256      TEXT NOT NULL
);

-- Copies of the learners' code and parameters, as JSON: see `metisfl.kept_code`.
CREATE TABLE IF NOT EXISTS code_copies (
  first_round INTEGER PRIMARY KEY,
  document    TEXT NOT NULL
);

-- The digests of the code with which learners have joined: see `state/learner_code.py`.
CREATE TABLE IF NOT EXISTS learner_code (
  learner     TEXT NOT NULL,
  first_round INTEGER NOT NULL,
  sha256      TEXT NOT NULL
);

-- What each learner has reported of its budget: see `Spender` in `state/privacy.py`.
CREATE TABLE IF NOT EXISTS privacy_spenders (
  uid     TEXT NOT NULL,
  learner TEXT NOT NULL,
  epsilon REAL NOT NULL,
  is_late INTEGER NOT NULL,
  PRIMARY KEY (uid, learner)
);

-- The range of the noise multipliers of all trainings. It has one row. `lowest` is 0 if some are not known.
CREATE TABLE IF NOT EXISTS privacy_noise (
  id      INTEGER PRIMARY KEY CHECK (id = 1),
  lowest  REAL NOT NULL,
  highest REAL NOT NULL
);

-- With shared noise: the Rényi divergences of single updates, and of the sums that this counts, as JSON. It has one row.
CREATE TABLE IF NOT EXISTS privacy_without_masks (
  id          INTEGER PRIMARY KEY CHECK (id = 1),
  divergences TEXT NOT NULL,
  with_masks  TEXT NOT NULL
);

-- How learners hold out the rows of spec.table: see `state/splits.py`.
CREATE TABLE IF NOT EXISTS splits (
  learner     TEXT PRIMARY KEY,
  by_position INTEGER NOT NULL
);

-- The statistics of spec.table, and the sums that lead to them: see `state/statistics.py`.
CREATE TABLE IF NOT EXISTS statistics (
  id          INTEGER PRIMARY KEY CHECK (id = 1),
  declaration TEXT NOT NULL,
  document    TEXT NOT NULL
);

CREATE TABLE IF NOT EXISTS sums (
  uid          TEXT NOT NULL,
  declaration  TEXT NOT NULL,
  question     TEXT NOT NULL,
  contributors TEXT NOT NULL,
  total        BLOB,
  PRIMARY KEY (uid, declaration, question)
);

-- The contributors of spec.analyses, and the current question or the result of each: see `state/analyses.py`.
CREATE TABLE IF NOT EXISTS census (
  id           INTEGER PRIMARY KEY CHECK (id = 1),
  declaration  TEXT NOT NULL,
  contributors TEXT NOT NULL,
  total        BLOB
);

CREATE TABLE IF NOT EXISTS analyses (
  position INTEGER PRIMARY KEY,
  name     TEXT NOT NULL,
  question TEXT,
  result   TEXT
);
