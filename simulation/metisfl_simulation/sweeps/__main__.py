"""A process of a sweep. It does one job."""

from multiprocessing.reduction import recv_handle

from metisfl.launcher.child import connection_to_parent, until_stopped

if __name__ == "__main__":
    with connection_to_parent() as user, until_stopped():
        recv_handle(user)  # This is the lock of the sweep's folder, which lasts until all jobs have ended.
        user.send(user.recv().do(user))
