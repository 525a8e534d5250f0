//! The fuzz target for the files that `flotilla user import` reads.

use super::acl_file::{line, parse};
use crate::fuzzing::UserFiles;

impl UserFiles {
    /// Parses a list of users, and checks that each survives an export and an import. Returns `true` if the list
    /// was valid.
    pub fn acl(data: &[u8]) -> bool {
        let Ok(file) = parse(data, false) else {
            return false;
        };
        for (name, (_, user)) in file.users {
            let again = parse(line(&name, &user).as_bytes(), false).expect("an export can be imported");
            assert_eq!(again.users.get(&name), Some(&(1, user)));
        }
        true
    }

    /// Returns seed inputs: an ACL file, a `redis.conf`, and the output of `ACL LIST`.
    pub fn acl_seeds() -> Vec<Vec<u8>> {
        let seeds = [
            "user app on >secret ~app:* %R~shared:* &news +@all -@dangerous db=0,1\nuser ops role=admin cert-name=ops\n",
            "port 6379\r\nrequirepass x\r\nuser app on \">two words\\x21\" '~it\\'s' +config|get\r\n",
            "# flotilla tenant add shop --max-bytes 2097152 --cache\nuser shop/default on >secret tenant=shop\n",
            "1) \"user default on nopass ~* &* +@all\"\n",
        ];
        seeds.map(Vec::from).into()
    }
}
