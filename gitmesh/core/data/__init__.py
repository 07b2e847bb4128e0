"""Datasets: their states, transitions and transfers."""
