"""Enable backups, take restore points on request, and list them."""
