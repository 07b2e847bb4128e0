"""Seeded passwords and tokens, as generators produce them."""

import random
import string

ALPHANUMERIC = string.ascii_letters + string.digits
WITH_SYMBOLS = ALPHANUMERIC + "!@#$%^&*"
WITH_PUNCTUATION = ALPHANUMERIC + string.punctuation


def random_secrets(alphabet: str, length: int, count: int) -> list[str]:
    chance = random.Random(f"{alphabet}{length}")
    return ["".join(chance.choices(alphabet, k=length)) for _ in range(count)]
