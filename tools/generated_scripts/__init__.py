"""The shell scripts that gitmesh generates, rendered with sample values for ShellCheck."""
