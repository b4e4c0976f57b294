"""What all kinds of supervisors share: starting, restarting and stopping children."""
