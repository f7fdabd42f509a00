"""What adapters declare about their servers' features, and the model that checks the responses of an API."""
