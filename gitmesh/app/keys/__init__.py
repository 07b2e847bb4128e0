"""Operations on keys, trust roots, approvals and secrets, including the consequences of revocation."""
