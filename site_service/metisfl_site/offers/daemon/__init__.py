"""What the site's and the coordinator's services share: the process, its lock, restarts and notifications."""
