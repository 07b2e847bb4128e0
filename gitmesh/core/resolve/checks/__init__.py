"""The checks that refuse a resolution, or warn about it. `run_checks` lists them."""
