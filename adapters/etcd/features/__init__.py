"""etcd's features for the script ``features``, and its traffic for ``under_load`` (``declaration.py``)."""
