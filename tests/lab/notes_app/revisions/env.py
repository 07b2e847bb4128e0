"""Alembic's environment."""

from alembic import context
from probe.events import connect, record
from sqlalchemy import create_engine

record("alembic")
with create_engine("postgresql+psycopg://", creator=connect).begin() as connection:
    context.configure(connection)
    context.run_migrations()
