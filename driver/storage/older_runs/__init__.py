"""Upgrades what earlier releases recorded, while it is read. The files stay as they are.

Those releases had many facts only inside their sentences, so this is the one package that searches a stored sentence.
Its patterns match the released wording, and never follow a change of today's.
"""
