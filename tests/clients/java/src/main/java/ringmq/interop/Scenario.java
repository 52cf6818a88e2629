package ringmq.interop;

/** One check of the broker through the published client. The body throws if the check fails. */
record Scenario(String name, boolean alone, Body body) {
    interface Body {
        void run(World world) throws Exception;
    }

    /** May run concurrently with other scenarios, because it uses its own topics and groups. */
    static Scenario of(String name, Body body) {
        return new Scenario(name, false, body);
    }

    /** Measures time, so it runs when no other scenario does. */
    static Scenario alone(String name, Body body) {
        return new Scenario(name, true, body);
    }
}
