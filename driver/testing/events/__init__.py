"""Events that hit one node, alone or two at a time, and the roles that the node takes afterwards."""
