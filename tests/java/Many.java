import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;

/** The loops of the applications in Java. */
final class Many {
    /** Writes each number once, from so many threads, and prints the outcome. */
    static void count(int threads, Consumer<String> write) {
        var next = new AtomicLong();
        for (var thread = 0; thread < threads; thread++) {
            repeat(() -> {
                var n = Long.toString(next.incrementAndGet());
                try {
                    write.accept(n);
                    System.out.println("ok " + n);
                } catch (RuntimeException error) {
                    System.out.println("failed " + n + " " + error);
                }
                return n;
            });
        }
    }

    /** Takes a step again and again in a thread of its own, whatever becomes of it. */
    static void repeat(Callable<?> step) {
        new Thread(() -> {
            while (true) {
                try {
                    step.call();
                } catch (Exception error) {
                    System.out.println(error);
                }
                LockSupport.parkNanos(20_000_000);
            }
        }).start();
    }
}
