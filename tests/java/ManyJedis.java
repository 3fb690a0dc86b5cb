import java.nio.file.Path;
import redis.clients.jedis.JedisPubSub;

/** Counts upwards into a list, and hears its own messages, for tests/ctl/setup/resends.rs. */
public final class ManyJedis {
    public static void main(String[] words) throws Exception {
        var client = Redoubt.connect(Path.of("."));
        Many.count(3, n -> client.rpush("{k}ManyJedis.java", n));
        Many.repeat(() -> client.publish("jedis", "news"));
        Redoubt.listen(Path.of("."), new JedisPubSub() {
            @Override
            public void onMessage(String channel, String message) {
                System.out.println("heard " + message);
            }
        }, "jedis");
    }
}
