"""Restore points in restic repositories: taking, listing, verifying and expiring them."""
