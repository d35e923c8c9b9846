# Measures redis-py's Lock, which polls. The benchmark appends this file to loops.py.
import redis

host, port = sys.argv[1].rsplit(":", 1)
client = redis.Redis(host=host, port=int(port), db=int(sys.argv[2] or 0))
serve(lambda name: client.lock(f"{name}-redis-py", timeout=300))
