"""Three clients that add to the counters of ``worker.py``, and repeat a request that has failed.

Each line of stdin has the addresses of the workers. At its end, the result is printed as JSON.
"""

import json
import queue
import signal
import sys
import threading
import time
import uuid
from collections import Counter
from http.client import HTTPException
from urllib.request import urlopen

CLIENTS = 3
KEYS = [uuid.uuid4().hex for _ in range(12)]
ROUND = 100  # answers after which the test may take its next step
PAUSE = 0.02  # seconds before each request, which limits the rate
LIFETIME = 900  # seconds

addresses = []
answers = queue.SimpleQueue()
sent, errors = [], []
is_over = threading.Event()


def add(key, amount, turn):
    """Return the counter's value, and the list of addresses that was in force."""
    request_id = uuid.uuid4()
    while True:
        time.sleep(PAUSE)
        known = addresses
        url = f"http://{known[turn % len(known)]}/add/{key}/{amount}/{request_id}"
        try:
            with urlopen(url, timeout=40) as answer:
                return int(answer.read()), known
        except (OSError, HTTPException, ValueError) as error:
            errors.append(repr(error))
            turn += 1


def client(number):
    turn = 0
    while not is_over.is_set():
        turn += 1
        # Each key is reached through each worker.
        key = KEYS[turn // 5 % len(KEYS)]
        sent.append(key)
        answers.put((number, add(key, 1, turn + number)[1]))


def await_round():
    counts = Counter()
    while counts.total() < ROUND or len(counts) < CLIENTS:
        number, known = answers.get()
        if known is addresses:
            counts[number] += 1


signal.alarm(LIFETIME)
threads = [threading.Thread(target=client, args=[number]) for number in range(CLIENTS)]
for line in sys.stdin:
    is_first, addresses = not addresses, line.split()
    for thread in threads if is_first else ():
        thread.start()
    await_round()
    print("answered")
is_over.set()
for thread in threads:
    thread.join()
saved = {key: add(key, 0, 0)[0] for key in set(sent)}
print(json.dumps({"sent": Counter(sent), "saved": saved, "errors": errors}))
