"""``cluster=``: nodes that find and admit each other through a table in their database."""
