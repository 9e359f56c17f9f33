"""Methods of containers as functions, for code that runs for each message.

mypyc looks up these methods by name at each call, which costs more than they do themselves.
"""

from collections import deque
from typing import Final

append: Final = deque.append
popleft: Final = deque.popleft
pop: Final = dict.pop
