import io.lettuce.core.AbstractRedisClient;
import io.lettuce.core.RedisClient;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.sync.RedisClusterCommands;
import io.lettuce.core.pubsub.RedisPubSubAdapter;
import io.lettuce.core.pubsub.StatefulRedisPubSubConnection;
import java.nio.file.Path;

/** Counts upwards into a list, runs slow transactions, and hears its own messages, for tests/ctl/setup/resends.rs. */
public final class ManyLettuce {
    public static void main(String[] words) throws Exception {
        AbstractRedisClient client = RedoubtLettuce.client(Path.of("."), RedoubtLettuce.resources());
        if (client instanceof RedisClusterClient cluster) {
            start(cluster.connect().sync(), cluster.connectPubSub());
            return;
        }
        var master = (RedisClient) client;
        start(master.connect().sync(), master.connectPubSub());
        var commands = master.connect().sync();
        Many.repeat(() -> {
            commands.multi();
            commands.decr("{k}from");
            Thread.sleep(100);
            commands.incr("{k}to");
            return commands.exec();
        });
    }

    private static void start(RedisClusterCommands<String, String> commands, StatefulRedisPubSubConnection<String, String> subscriber) {
        subscriber.addListener(new RedisPubSubAdapter<>() {
            @Override
            public void message(String channel, String message) {
                System.out.println("heard " + message);
            }
        });
        subscriber.sync().subscribe("lettuce");
        Many.count(3, n -> commands.rpush("{k}ManyLettuce.java", n));
        Many.repeat(() -> commands.publish("lettuce", "news"));
    }
}
