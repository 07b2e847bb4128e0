"""Signing and sealing: canonical JSON, envelopes, keys, trust documents and their verification."""
