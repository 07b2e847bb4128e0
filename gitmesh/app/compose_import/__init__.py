"""Import a Compose project into a mesh. The entry point is `run.import_compose`."""
