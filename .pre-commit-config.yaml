# Runs the CI checks from the environment that `./dev lint` creates, so that tool versions match.
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: .venv/bin/ruff check --force-exclude
        language: system
        types: [python]
      - id: ruff-format
        name: ruff format
        entry: .venv/bin/ruff format --force-exclude
        language: system
        types: [python]
      - id: mypy
        name: mypy --strict
        entry: .venv/bin/mypy
        language: system
        types: [python]
        pass_filenames: false
      - id: imports
        name: import rules
        entry: .venv/bin/lint-imports --no-cache
        language: system
        types: [python]
        pass_filenames: false
      - id: source-rules
        name: source rules
        entry: .venv/bin/python -m pytest -q tests/test_source_rules.py tests/docs/test_rules_table.py
        language: system
        types: [python]
        pass_filenames: false
