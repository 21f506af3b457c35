services:
  db:
    image: mariadb:10
    command: --max-connections=77
    restart: always
    environment:
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes:
      - db_data:/var/lib/mysql
    healthcheck:
      test: mariadb -h 127.0.0.1 -u $$MARIADB_USER -p"$$(cat /run/secrets/db_password)" -e 'SELECT 1'
      interval: 2s
      start_period: 2m

  wordpress:
    image: wordpress:6
    restart: always
    depends_on:
      db:
        condition: service_healthy
    ports:
      - "${BLOG_PORT:-8080}:80"
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD_FILE: /run/secrets/db_password
      WORDPRESS_CONFIG_EXTRA: |
        define('WP_DEFAULT_THEME', 'plain');
        define('WP_HTTP_BLOCK_EXTERNAL', true);
    secrets: [db_password]
    volumes:
      - ./theme:/var/lib/wordpress/wp-content/themes/plain

volumes:
  db_data:

secrets:
  db_password:
    file: db_password.txt
