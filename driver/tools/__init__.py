"""The tools that are built on the three jobs, each in one folder with its commands. The core imports none of them.

``driver/cli/commands.py`` names the folder of each command. Three options of the core's commands load ``captures``.
"""
