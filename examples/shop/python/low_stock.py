"""List the articles that are nearly sold out, from the query table that the README creates."""

import sqlite3
from contextlib import closing

QUERY = "SELECT key, stock FROM articles WHERE stock < 5 ORDER BY stock, key LIMIT 100"

if __name__ == "__main__":
    with closing(sqlite3.connect("file:shop.db?mode=ro", uri=True)) as database:
        for article, stock in database.execute(QUERY):
            print(f"{article}: {stock} left")
