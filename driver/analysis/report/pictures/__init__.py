"""Pictures of checks: ``kinds`` draws them in the ``frame`` that all share."""
