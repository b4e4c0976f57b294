"""What happens to servers that nobody stops, when their program or their node ends."""
