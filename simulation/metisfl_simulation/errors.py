"""The errors of a simulation. Their messages are for users."""


class InputError(Exception):
    """The Federation or the population cannot be simulated. The message has one line for each problem."""


class SimulationError(Exception):
    """The simulation cannot continue. It can be resumed after the cause is fixed."""


class LearnerEndedError(SimulationError):
    """A training learner has failed in a way that would end its process, and so would end a real run."""
