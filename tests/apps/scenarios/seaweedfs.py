"""SeaweedFS has no web interface. Its data is saved and restored with its consumers."""
