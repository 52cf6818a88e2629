import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ApplicationContext;

/** Runs each producer and each listener as a Spring Boot application, because annotations and properties configure them. */
abstract class SpringDriver<P> extends Driver<P> {
    static ApplicationContext start(Class<?> application, String... properties) {
        return new SpringApplicationBuilder(application).properties(properties).run();
    }
}
