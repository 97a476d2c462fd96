"""Runs the user's rewards, tools and episode functions for one rank. It needs only Python 3.9's own library."""
