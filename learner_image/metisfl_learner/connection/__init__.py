"""The connection to the controller: calls, transfers, certificates, the lease and retries."""
