"""``cluster=``: nodes that find and admit each other through a table in their database.

| file           | job                                                         |
|----------------|-------------------------------------------------------------|
| ``setting.py`` | turns the setting into the name and the options of a node   |
| ``table.py``   | the table ``otpy_nodes``, in PostgreSQL and MySQL           |
| ``roster.py``  | what the rows mean: whom to admit, to dial and to report    |
| ``listing.py`` | keeps the node's row, admits keys and reports problems      |
| ``meeting.py`` | makes a starting node wait for the listed nodes             |
"""
