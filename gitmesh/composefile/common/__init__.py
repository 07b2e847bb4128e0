"""Value types, name heuristics and text helpers that every stage of the import uses."""
