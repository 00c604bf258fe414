"""The default time limits for users' code and data, which all processes share.

Our own code gets a deadline. Users' code and data get as long as they keep advancing, unless the user has set a limit.
"""

LONG_WORK_SECONDS = 60
"""The duration from which a learner's work counts as long."""

STALLED_SECONDS = 30 * 60.0
"""The least time without progress after which work is reported."""

HANG_SECONDS = 24 * 3600.0
"""The time without progress after which nothing waits for work any more."""

RECONNECT_SECONDS = 15 * 60.0
"""How long the controller waits for a learner that falls silent during a long task."""

FIRST_CONNECT_SECONDS = 300.0
"""How long a new learner tries to reach its controller. It has no work to lose, and its exit shows the cause."""

DEADLINE_SECONDS = 600
"""The deadline of a round, a query or a merge if the spec sets none. It is extended while needed learners work."""
