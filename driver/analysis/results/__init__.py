"""Makes results.json from a run's folder: the verdict, its reasons and statistics. Also renders the summary."""
