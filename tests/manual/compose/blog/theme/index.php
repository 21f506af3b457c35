<?php
the_post();
echo get_bloginfo('name'), ': ', get_the_title();
