// Writes with a client of Jedis or Lettuce. tests/tests/product/failover/writers.rs describes the arguments.

import io.lettuce.core.RedisException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.cluster.RedisClusterClient;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.stream.Collectors;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.JedisCluster;
import redis.clients.jedis.JedisSentineled;
import redis.clients.jedis.exceptions.JedisException;

public class Writer {
    static final int LISTS = 16;
    static final String HOST = "127.0.0.1";

    /** The functions that append a value to a list, and that list the keys which match a pattern. */
    record Client(BiConsumer<String, String> push, Function<String, List<String>> keys) {}

    @SuppressWarnings("deprecation") // Most applications still use these classes.
    static Client connect(String kind, List<Integer> ports) {
        Set<HostAndPort> nodes = ports.stream().map(port -> new HostAndPort(HOST, port)).collect(Collectors.toSet());
        if (kind.equals("jedis-cluster")) {
            var jedis = new JedisCluster(nodes);
            return new Client(
                (key, value) -> jedis.rpush(key, value),
                pattern -> new ArrayList<>(jedis.scanIteration(5, pattern).collect(new ArrayList<>())));
        }
        if (kind.equals("jedis-sentinel")) {
            var config = DefaultJedisClientConfig.builder().build();
            var jedis = new JedisSentineled("mymaster", config, nodes, config);
            return new Client((key, value) -> jedis.rpush(key, value), pattern -> new ArrayList<>(jedis.keys(pattern)));
        }
        var timeout = Duration.ofSeconds(5);
        var uris = ports.stream().map(port -> RedisURI.Builder.redis(HOST, port).withTimeout(timeout).build()).toList();
        var lettuce = RedisClusterClient.create(uris).connect().sync();
        return new Client((key, value) -> lettuce.rpush(key, value), pattern -> lettuce.keys(pattern));
    }

    public static void main(String[] arguments) throws InterruptedException {
        String prefix = arguments[1];
        Client client = connect(arguments[0], Arrays.stream(arguments[2].split(",")).map(Integer::valueOf).toList());
        for (int number = 0; ; number++) {
            if (number == LISTS) {
                List<String> keys = client.keys().apply(prefix + ":*");
                if (keys.size() != LISTS) {
                    System.err.println("found the keys " + keys);
                    System.exit(1);
                }
            }
            try {
                client.push().accept(prefix + ":" + number % LISTS, String.valueOf(number));
                System.out.println(number);
            } catch (JedisException | RedisException error) {
                System.err.println(error);
            }
            Thread.sleep(10); // pace: The nodes share the processors with all writers.
        }
    }
}
