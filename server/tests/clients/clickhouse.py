"""An embedded ClickHouse (chdb) that answers each line of SQL on its standard input with one line.

usage: VENV/bin/python clickhouse.py DIRECTORY HOST:PORT...

The line of a statement that fails begins with `ERROR`. `tests/interop/clickhouse.rs` sends the statements.
"""

import os
import sys
from xml.sax.saxutils import escape

from chdb import session

home, *servers = sys.argv[1:]
os.makedirs(home, exist_ok=True)
addresses = (server.rsplit(":", 1) for server in servers)
nodes = "".join(f"<node><host>{escape(host)}</host><port>{int(port)}</port></node>" for host, port in addresses)
# All embedded engines have the same server id. With one sessions_path, they would fence each other.
with open(f"{home}/config.xml", "w") as file:
    file.write(f"""<clickhouse>
  <send_crash_reports><enabled>false</enabled></send_crash_reports>
  <zookeeper>
    {nodes}
    <session_timeout_ms>30000</session_timeout_ms>
    <sessions_path>/sessions/{os.getpid()}</sessions_path>
  </zookeeper>
  <allow_experimental_transactions>1</allow_experimental_transactions>
  <keeper_map_path_prefix>/maps</keeper_map_path_prefix>
</clickhouse>""")
# The engine writes its own messages to the standard output.
answers = os.fdopen(os.dup(1), "w")
os.dup2(2, 1)
engine = session.Session(f"{home}/data?config-file={home}/config.xml")
for line in sys.stdin:
    try:
        answer = str(engine.query(line, "TSV"))
    except Exception as error:
        answer = f"ERROR {error}"
    print(" ".join(answer.split()), file=answers, flush=True)
engine.close()
