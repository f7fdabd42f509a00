"""Step 1: who is a member. A member has one or more addresses, and a capture may have several clusters."""
