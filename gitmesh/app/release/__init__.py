"""Build an application's image from source, push it and deploy it."""
