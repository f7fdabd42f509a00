"""Sends random requests to healthy servers, and checks the verdicts on their traffic."""
