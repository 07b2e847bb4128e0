"""Enable backups, take and list restore points, and restore data."""
