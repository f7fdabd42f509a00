"""Redis or Valkey with Sentinel."""

from raftmon.adapters.declarations import Documented, SystemKind

SYSTEMS = {
    "redis": SystemKind(
        "raftmon.adapters.redis.cluster:redis_adapter",
        "Redis or Valkey, with Sentinel or as a cluster",
        "redis",
        promised=Documented(
            "Nothing about acknowledged writes: replication is asynchronous, and a failover may lose them.",
            "https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/"
            "#fundamental-things-to-know-about-sentinel-before-deploying",
            known_bugs=("redis-lost-writes",),
        ),
        recommended=Documented(
            "A failover loses fewer acknowledged writes. It may still lose some.",
            "https://redis.io/docs/latest/operate/oss_and_stack/management/replication/",
            ("min_replicas=1", "wait=1"),
        ),
    )
}
TRAFFIC = ("raftmon.adapters.redis.traffic:RedisConversation",)
