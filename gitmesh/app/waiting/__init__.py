"""Drive a deployment, and wait for its outcome."""
